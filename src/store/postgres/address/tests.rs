use proptest::prelude::*;

use super::*;

fn read_in(text: &str, variables: &[(&str, &str)]) -> Result<ParsedUrl<Address>, String> {
    let variables = [variables, &[("HOME", "/nonexistent")]].concat();
    let environment = |name: &str| {
        let found = variables.iter().find(|(it, _)| *it == name);
        found.map(|(_, value)| (*value).to_owned())
    };
    Address::read_in(text, &environment).map_err(|error| error.to_string())
}

fn read(text: &str) -> ParsedUrl<Address> {
    read_in(text, &[]).unwrap_or_else(|error| panic!("{text}: {error}"))
}

fn error(text: &str, variables: &[(&str, &str)]) -> String {
    let error = read_in(text, variables).err();
    error.unwrap_or_else(|| panic!("{text} is accepted"))
}

#[test]
fn node_name_shows_hosts_and_database_but_no_password() {
    for (text, name) in [
        ("postgres://h/app", "h:5432/app"),
        ("postgresql://ada:secret@h:7000/app", "h:7000/app"),
        ("postgres://a:1,b/app", "a:1,b:5432/app"),
        ("postgres://[::1]:7000", "[::1]:7000"),
        ("postgres://h:1/app?port=2", "h:2/app"),
        (
            "postgres://h/app?host=a,b&port=7&dbname=other",
            "a:7,b:7/other",
        ),
        ("hostaddr=10.0.0.1 dbname=app", "10.0.0.1:5432/app"),
        #[cfg(unix)]
        (
            "postgres:///app?host=/run/pg&password=secret",
            "unix:/run/pg/app",
        ),
        #[cfg(unix)]
        ("postgres://%2Frun%2Fpg:5433/app", "unix:/run/pg:5433/app"),
    ] {
        assert_eq!(read(text).name, name, "{text}");
    }
}

#[test]
fn all_spellings_of_one_connection_are_equal() {
    let plain = read("postgres://ada:p%40s%20'@h:7/app?sslmode=require");
    for text in [
        r"host=h port = 7 dbname=app user=ada password='p@s \'' sslmode=require",
        r" host='h'  port=7 dbname=app user=ada password=p@s\ ' requiressl=1 ",
        "postgresql+asyncpg://ada:p%40s%20'@h:7/app?sslmode=require&client_encoding=utf8",
        "jdbc:postgresql://h:7/app?user=ada&password=p@s%20'&sslmode=require",
        "postgres://other@x:1/y?host=h&port=7&dbname=app&user=ada&password=p%40s%20'&sslmode=require&",
    ] {
        let parsed = read(text);
        assert_eq!(parsed.address, plain.address, "{text}");
        assert_eq!(parsed.username.as_deref(), Some("ada"));
        assert_eq!(parsed.password.as_deref(), Some("p@s '"));
    }
    let parsed = read("postgres://a%2Fb%3F:%C3%B6?%2F%25@h/c%26d%3De");
    assert_eq!(parsed.username.as_deref(), Some("a/b?"));
    assert_eq!(parsed.password.as_deref(), Some("ö?/%"));
}

fn address(text: &str, variables: &[(&str, &str)]) -> Address {
    match read_in(text, variables).map(|parsed| parsed.address) {
        Ok(address) => address,
        Err(error) => panic!("{text}: {error}"),
    }
}

#[test]
fn ssl_parameter_maps_to_sslmode_as_in_jdbc_and_libpq() {
    use SslMode::*;
    for (text, mode) in [
        ("jdbc:postgresql://h?ssl=true", VerifyFull),
        ("JDBC:postgresql://h?ssl=TRUE", VerifyFull),
        ("jdbc:postgresql://h?ssl=", VerifyFull),
        ("jdbc:postgresql://h?ssl=false", Prefer),
        (
            "jdbc:postgresql://h?sslmode=verify-full&ssl=false",
            VerifyFull,
        ),
        ("jdbc:postgresql://h?sslmode=verify-ca&ssl=true", VerifyCa),
        ("jdbc:postgresql://h?ssl=true&sslmode=require", Require),
        ("postgres://h?ssl=true", Require),
        ("postgres://h?sslmode=disable&ssl=true", Require),
        ("postgres://h?sslmode=verify-full&ssl=true", VerifyFull),
        ("postgres://h?sslmode=require&ssl=false", Require),
        ("postgres://h?ssl=false", Disable),
    ] {
        assert_eq!(address(text, &[]).ssl.mode, mode, "{text}");
    }
}

#[test]
fn empty_security_parameter_is_refused() {
    let variables = [
        ("PGSSLMODE", "verify-full"),
        ("PGCHANNELBINDING", "require"),
        ("PGGSSENCMODE", "prefer"),
        ("PGSSLROOTCERT", "/private.pem"),
    ];
    for key in ["sslmode", "channel_binding", "gssencmode", "sslrootcert"] {
        for text in [
            format!("postgres://h?{key}="),
            format!("jdbc:postgresql://h?ssl=true&{key}="),
            format!("host=h {key}=''"),
        ] {
            let error = error(&text, &variables);
            assert!(error.contains(&format!("`{key}` is empty")), "{error}");
        }
    }
}

/// URLs in the forms that sqlx's `PgConnectOptions::to_url_lossy` prints must be parsed with sqlx's meaning.
#[test]
fn url_printed_by_sqlx_is_accepted() {
    let url = |query: &str| format!("postgres://ada:p%40s@h:5432/app?{query}");
    let printed = |query: &str| url(&format!("{query}&statement-cache-capacity=100"));
    for (query, same) in [
        ("sslmode=prefer", ""),
        (
            "sslmode=verify-full&sslrootcert=file%3A+%2Fmy+certs%2Fa%2Bb.pem&sslcert=file%3A+c&sslkey=file%3A+k",
            "ssl-mode=verify-full&ssl-ca=/my%20certs/a+b.pem&ssl-cert=c&ssl-key=k",
        ),
    ] {
        assert_eq!(address(&printed(query), &[]), address(&url(same), &[]));
    }
    let inline = "sslmode=prefer&sslkey=-----BEGIN+PRIVATE+KEY-----%0Asecret";
    for (query, named) in [
        (inline, "`sslkey` holds PEM text"),
        ("options[search_path]=secret", "`options[search_path]`"),
    ] {
        let error = error(&printed(query), &[]);
        assert!(
            error.contains(named) && !error.contains("secret"),
            "{error}"
        );
    }
}

#[test]
fn string_overrides_service_file_which_overrides_environment() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let services =
        "[other]\nport=1\n\n[locks]\n# A comment.\nhost=service\nport=2\n[next]\ndbname=x\n";
    std::fs::write(file.path(), services).unwrap();
    let variables = [
        ("PGSERVICEFILE", file.path().to_str().unwrap()),
        ("PGHOST", "variable"),
        ("PGPORT", "3"),
        ("PGDATABASE", "app"),
        ("PGUSER", "ada"),
        ("PGPASSWORD", "secret"),
    ];
    for (text, name) in [
        ("postgres://", "variable:3/app"),
        ("postgres://h", "h:3/app"),
        ("service=locks", "service:2/app"),
        ("postgres://h/own?service=locks", "h:2/own"),
    ] {
        let parsed = read_in(text, &variables).unwrap();
        assert_eq!(parsed.name, name, "{text}");
        // Credentials from the service file or the environment must not count as part of the URL. They would conflict
        // with a user or password that is set on the node.
        assert_eq!((parsed.username, parsed.password), (None, None));
        assert!(!format!("{:?}", parsed.address).contains("\"secret"));
    }
    assert!(error("service=none", &variables).contains("not defined"));
}

#[test]
fn connection_string_error_names_the_invalid_parameter() {
    for (text, named) in [
        ("postgres://h?colour=blue", "`colour`"),
        ("postgres://h?sslmod=require", "write `sslmode`"),
        ("postgres://h?currentSchema=x", "search_path"),
        ("host=h require_auth=md5", "`require_auth` is not supported"),
        ("host=h gssencmode=require", "`gssencmode`"),
        ("host=h target_session_attrs=standby", "need the primary"),
        ("host=h sslmode=prefer sslrootcert=system", "too weak"),
        ("host=h sslnegotiation=direct", "sslmode=require"),
        ("host=h ca_file=ca.pem", "sslmode=require"),
        ("host=h sslmode=require tls_verify=no", "`tls_verify`"),
        ("host=a,b port=1,2,3", "`port`"),
        ("host=h hostaddr=h", "`hostaddr`"),
        ("host=h connect_timeout=10s", "`connect_timeout`"),
        ("host=h password='open", "quote"),
        ("postgres://[::1", "IPv6"),
        ("postgres://a/app,b/app", "after each host"),
    ] {
        let error = error(text, &[]);
        assert!(error.contains(named), "{text}: {error}");
    }
    assert!(error("host=h", &[("PGSSLMODE", "on")]).contains("`sslmode` (from PGSSLMODE)"));
    assert!(error("host=h", &[("PGREQUIREAUTH", "md5")]).contains("PGREQUIREAUTH"));
}

#[test]
fn error_repeats_no_part_of_a_badly_escaped_password() {
    for text in [
        "postgres://ada:se@cret@h/app",
        "postgres://ada:secret",
        "postgres://ada:1/secret@h/app",
        "postgres://ada:1/x?secret=1@h/app",
        "postgres://h?sslmode=secret",
        "postgres://h/app&password=secret",
        "postgres://h:7000?password=se@cret",
        "postgres://h/app?password=my&secret=1",
        "host=h password=my secret",
        "host=h password=my secret=1",
    ] {
        let error = error(text, &[]);
        assert!(!error.contains("cret"), "{text}: {error}");
    }
}

proptest! {
    #[test]
    fn connection_string_parser_never_panics(text in "(postgres://|host=)[a-z0-9é@:/?&=,%'\\\\ \\[\\]]{0,30}") {
        let _ = read_in(&text, &[]);
    }
}
