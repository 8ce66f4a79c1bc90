//! Servers of each store, and ways to write to them that do not use quorumlock.

use std::io::{Read, Write};
use std::net::TcpStream;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};
use support::Etcd;

pub fn start_etcd() -> Etcd {
    Etcd::vendored(1)
}

pub fn urls(scheme: &str, hosts: &[String]) -> Vec<String> {
    let url = |host| format!("{scheme}://{host}");
    hosts.iter().map(url).collect()
}

/// Calls etcd's HTTP gateway.
pub fn etcd_call(etcd: &Etcd, path: &str, body: &Value) -> String {
    let reply = etcd.ask(
        &etcd.hosts()[0],
        &format!("POST /v3/{path}"),
        &body.to_string(),
    );
    reply.unwrap_or_else(|| panic!("etcd refused {path} {body}"))
}

pub fn etcd_put(etcd: &Etcd, key: &str, value: &str, lease: u64) {
    let [key, value] = [key, value].map(|text| BASE64_STANDARD.encode(text));
    let put = json!({"key": key, "value": value, "lease": lease.to_string()});
    etcd_call(etcd, "kv/put", &put);
}

pub fn etcd_get(etcd: &Etcd, key: &str) -> Option<String> {
    let range = json!({"key": BASE64_STANDARD.encode(key)});
    let reply = etcd_call(etcd, "kv/range", &range);
    let value = reply.split("\"value\":\"").nth(1)?.split('"').next()?;
    String::from_utf8(BASE64_STANDARD.decode(value).ok()?).ok()
}

/// The keys that begin with `prefix`.
pub fn etcd_below(etcd: &Etcd, prefix: &str) -> Vec<String> {
    let [key, end] = [prefix, &format!("{prefix}\x7f")].map(|text| BASE64_STANDARD.encode(text));
    let reply = etcd_call(etcd, "kv/range", &json!({"key": key, "range_end": end}));
    let decode = |rest: &str| {
        let key = BASE64_STANDARD.decode(rest.split('"').next().unwrap());
        String::from_utf8(key.unwrap()).unwrap()
    };
    reply.split("\"key\":\"").skip(1).map(decode).collect()
}

/// A minimal ZooKeeper client with one session. The samples need the session's password for a lock's znode, and
/// ZooKeeper's own command-line client does not reveal it.
pub struct ZkSession {
    stream: TcpStream,
    pub password: u128,
}

impl ZkSession {
    pub const TIMEOUT_MS: i32 = 50_000;

    pub fn open(host: &str) -> ZkSession {
        let stream = TcpStream::connect(host).expect("ZooKeeper listens");
        let mut session = ZkSession {
            stream,
            password: 0,
        };
        // The connect request has these fields: the protocol version and the last transaction seen, the timeout, the
        // session's id, and the session's password.
        let timeout = Self::TIMEOUT_MS.to_be_bytes();
        let reply = session.call(&[&[0; 12], &timeout, &[0; 8], &buffer(&[0; 16])]);
        session.password = u128::from_be_bytes(reply[20..36].try_into().unwrap());
        session
    }

    pub fn create(&mut self, path: &str, data: &str, ephemeral: bool) {
        let [one, all] = [1_i32, 31].map(i32::to_be_bytes);
        let acl = [&one[..], &all, &buffer(b"world"), &buffer(b"anyone")].concat();
        let flags = i32::from(ephemeral).to_be_bytes();
        let (path, data) = (buffer(path.as_bytes()), buffer(data.as_bytes()));
        let reply = self.call(&[&one, &one, &path, &data, &acl, &flags]);
        assert_eq!(reply[12..16], [0; 4], "ZooKeeper's error code");
    }

    pub fn get(&mut self, path: &str) -> Option<String> {
        let [id, get_data] = [1_i32, 4].map(i32::to_be_bytes);
        let reply = self.call(&[&id, &get_data, &buffer(path.as_bytes()), &[0]]);
        let length = u32::from_be_bytes(reply.get(16..20)?.try_into().ok()?) as usize;
        String::from_utf8(reply.get(20..20 + length)?.to_vec()).ok()
    }

    pub fn children(&mut self, path: &str) -> Vec<String> {
        let [id, get_children] = [1_i32, 8].map(i32::to_be_bytes);
        let reply = self.call(&[&id, &get_children, &buffer(path.as_bytes()), &[0]]);
        assert_eq!(reply[12..16], [0; 4], "ZooKeeper's error code");
        let (mut rest, mut names) = (&reply[20..], Vec::new());
        while let Some((length, tail)) = rest.split_first_chunk() {
            let name;
            (name, rest) = tail.split_at(u32::from_be_bytes(*length) as usize);
            names.push(String::from_utf8_lossy(name).into_owned());
        }
        names
    }

    fn call(&mut self, parts: &[&[u8]]) -> Vec<u8> {
        self.stream.write_all(&buffer(&parts.concat())).unwrap();
        let mut length = [0; 4];
        self.stream.read_exact(&mut length).unwrap();
        let mut reply = vec![0; u32::from_be_bytes(length) as usize];
        self.stream.read_exact(&mut reply).unwrap();
        reply
    }
}

fn buffer(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_be_bytes(), bytes].concat()
}
