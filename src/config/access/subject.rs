//! The server compares x509 names as text, in the form of Java's `X500Principal.getName`. keytool and OpenSSL print
//! other forms, which are converted here.

use ringkeeper_wire::base::acl_names::ALTERNATIVE_NAME;

use super::document::Fault;

/// The attributes that the server writes by name. It writes the others as `OID=#HEX`.
const NAMED_ATTRIBUTES: [(&str, &str); 9] = [
    ("CN", "2.5.4.3"),
    ("C", "2.5.4.6"),
    ("L", "2.5.4.7"),
    ("ST", "2.5.4.8"),
    ("STREET", "2.5.4.9"),
    ("O", "2.5.4.10"),
    ("OU", "2.5.4.11"),
    ("DC", "0.9.2342.19200300.100.1.25"),
    ("UID", "0.9.2342.19200300.100.1.1"),
];

/// The ASN.1 tags of two string types.
const PRINTABLE_STRING: u8 = 0x13;
const IA5_STRING: u8 = 0x16;
const SPECIAL: &str = ",=+<>#;\"\\";

pub(super) fn canonical_name(text: &str) -> Result<String, Fault> {
    let remedy = "write it like CN=app,O=Example, as `ringkeeper shell whoami` prints it for the certificate";
    canonicalize(text).ok_or_else(|| Fault::new("has an x509 name that the server cannot match", remedy))
}

/// Splits a name at its unquoted separators, and converts each attribute. `None` if any attribute cannot be converted.
fn canonicalize(text: &str) -> Option<String> {
    let (mut name, mut from, mut is_quoted) = (String::new(), 0, false);
    let mut letters = text.char_indices();
    while let Some((at, letter)) = letters.next() {
        match letter {
            '\\' => drop(letters.next()?),
            '"' => is_quoted = !is_quoted,
            ',' | ';' | '+' if !is_quoted => {
                name += &attribute(&text[from..at])?;
                name.push(if letter == '+' { '+' } else { ',' });
                from = at + 1;
            }
            _ => {}
        }
    }
    Some(name + &attribute(&text[from..])?)
}

/// Converts one `TYPE=value`. For example, `s = Bavaria` becomes `ST=Bavaria`. A `#HEX` value stays hexadecimal.
fn attribute(text: &str) -> Option<String> {
    let (kind, value) = text.split_once('=')?;
    let (kind, value) = (kind.trim().to_ascii_uppercase(), value.trim_start_matches(' '));
    let kind = match kind.strip_prefix("OID.").unwrap_or(&kind) {
        "S" => "ST",
        "E" | "EMAIL" | "EMAILADDRESS" => "1.2.840.113549.1.9.1",
        "SERIALNUMBER" => "2.5.4.5",
        "DNQ" | "DNQUALIFIER" => "2.5.4.46",
        other => other,
    };
    let named = NAMED_ATTRIBUTES.iter().find(|(name, oid)| kind == *name || kind == *oid).map(|it| it.0);
    if let Some(digits) = value.trim_end().strip_prefix('#') {
        let is_oid = kind.contains('.') && kind.split('.').all(|part| part.parse::<u128>().is_ok());
        let is_der = digits.len() >= 4 && digits.len() % 2 == 0 && digits.chars().all(|it| it.is_ascii_hexdigit());
        let kind = named.or(is_oid.then_some(kind))?;
        return is_der.then(|| format!("{kind}=#{}", digits.to_ascii_lowercase()));
    }
    let value = unescaped(value).filter(|it| !it.is_empty() && !it.contains(char::is_control))?;
    // An attribute outside `NAMED_ATTRIBUTES` must be written as DER, which needs its ASN.1 string type. RFC 5280 fixes
    // that type for the email address, serial number and DN qualifier. For other attributes it is unknown, so give up.
    let tag = match (named, kind) {
        (Some(name), _) => return Some(format!("{name}={}", escaped(&value))),
        (_, ALTERNATIVE_NAME) => return Some(format!("{kind}={}", escaped(&value))),
        (_, "1.2.840.113549.1.9.1") => IA5_STRING,
        (_, "2.5.4.5" | "2.5.4.46") => PRINTABLE_STRING,
        _ => return None,
    };
    // Encode the value as DER: tag, length, bytes. Only one-byte lengths are supported.
    let length = u8::try_from(value.len()).ok().filter(|it| *it < 0x80 && value.is_ascii())?;
    let digits = hex::encode([&[tag, length], value.as_bytes()].concat());
    Some(format!("{kind}=#{digits}"))
}

fn unescaped(text: &str) -> Option<String> {
    let quoted = text.trim_end().strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    let mut source = quoted.unwrap_or(text).bytes();
    let has_slash = text.contains('/');
    // Spaces at the end count only if they are quoted or escaped.
    let (mut bytes, mut length) = (Vec::new(), 0);
    let digit = |byte: u8| char::from(byte).to_digit(16).map(|it| it as u8);
    while let Some(byte) = source.next() {
        bytes.push(match byte {
            b'"' => return None,
            // OpenSSL's old form, as in CN=app/emailAddress=app@example.org.
            b'=' if quoted.is_none() && has_slash => return None,
            b'\\' => match source.next()? {
                next if next == b' ' || SPECIAL.as_bytes().contains(&next) => next,
                high => digit(high)? << 4 | digit(source.next()?)?,
            },
            _ => byte,
        });
        if byte != b' ' || quoted.is_some() {
            length = bytes.len();
        }
    }
    bytes.truncate(length);
    String::from_utf8(bytes).ok()
}

/// Escapes special characters, and leading and trailing spaces.
fn escaped(value: &str) -> String {
    let inner = value.len() - value.trim_start_matches(' ').len()..value.trim_end_matches(' ').len();
    let mut text = String::new();
    for (at, letter) in value.char_indices() {
        if !inner.contains(&at) || SPECIAL.contains(letter) {
            text.push('\\');
        }
        text.push(letter);
    }
    text
}
