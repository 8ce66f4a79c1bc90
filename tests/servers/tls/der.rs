//! A minimal DER encoder for certificates, including invalid ones that a certificate library would refuse to create.

use base64::Engine;

pub type Der = Vec<u8>;

pub fn tagged(tag: u8, contents: &[u8]) -> Der {
    let length = match u16::try_from(contents.len())
        .expect("a small value")
        .to_be_bytes()
    {
        [0, low @ ..0x80] => vec![low],
        [0, low] => vec![0x81, low],
        [high, low] => vec![0x82, high, low],
    };
    [&[tag], &length[..], contents].concat()
}

pub fn sequence(fields: &[Der]) -> Der {
    tagged(0x30, &fields.concat())
}

/// Encodes an INTEGER. `number` must be below 128.
pub fn integer(number: u8) -> Der {
    tagged(2, &[number])
}

pub fn boolean_true() -> Der {
    tagged(1, &[0xff])
}

pub fn bit_string(bytes: &[u8]) -> Der {
    tagged(3, &[&[0], bytes].concat())
}

/// Encodes up to eight flags as a BIT STRING, with the trailing zero bits marked as unused.
pub fn flags(bits: u8) -> Der {
    tagged(3, &[bits.trailing_zeros() as u8, bits])
}

pub fn oid(dotted: &str) -> Der {
    let oid = x509_cert::der::oid::ObjectIdentifier::new_unwrap(dotted);
    tagged(6, oid.as_bytes())
}

/// Encodes midnight on 1 January of `year`.
pub fn time(year: u16) -> Der {
    match year {
        ..2050 => tagged(0x17, format!("{:02}0101000000Z", year % 100).as_bytes()),
        _ => tagged(0x18, format!("{year}0101000000Z").as_bytes()),
    }
}

pub fn pem(label: &str, der: &[u8]) -> String {
    let lines = der
        .chunks(48)
        .map(|it| base64::engine::general_purpose::STANDARD.encode(it) + "\n");
    format!(
        "-----BEGIN {label}-----\n{}-----END {label}-----\n",
        lines.collect::<String>()
    )
}
