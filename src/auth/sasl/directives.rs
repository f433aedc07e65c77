//! Parses a DIGEST-MD5 token (RFC 2831) as Java does. A token is a list of directives: `name=value,name="value"`.

/// The known directives of a token, as pairs of name and value.
pub(super) struct Directives<'a> {
    pairs: Vec<(&'a [u8], Vec<u8>)>,
}

impl<'a> Directives<'a> {
    /// Parses a token. Each name in `known` may occur once; other names are skipped. Errors: why the token is
    /// malformed.
    pub(super) fn parse(mut rest: &'a [u8], known: &[&str]) -> Result<Directives<'a>, &'static str> {
        let mut found: Vec<(&[u8], Vec<u8>)> = Vec::new();
        loop {
            while let [b',', after @ ..] = rest.trim_ascii_start() {
                rest = after;
            }
            rest = rest.trim_ascii_start();
            if rest.is_empty() {
                return Ok(Directives { pairs: found });
            }
            let end = rest.iter().position(|byte| *byte == b'=').ok_or("a token's directive has no value")?;
            let name = rest[..end].trim_ascii_end();
            if name.is_empty() || name.iter().any(|byte| *byte == b',' || byte.is_ascii_whitespace()) {
                return Err("a token's directive has no name");
            }
            let (value, after) = value(rest[end + 1..].trim_ascii_start())?;
            rest = after;
            if known.iter().any(|known| name.eq_ignore_ascii_case(known.as_bytes())) {
                if found.iter().any(|(other, _)| name.eq_ignore_ascii_case(other)) {
                    return Err("a token has the same directive twice");
                }
                found.push((name, value));
            }
        }
    }

    pub(super) fn get(&self, name: &str) -> Option<&[u8]> {
        let mut found = self.pairs.iter();
        found.find(|(known, _)| known.eq_ignore_ascii_case(name.as_bytes())).map(|(_, value)| &value[..])
    }
}

/// The value at the start of `text`, and the rest of `text`.
fn value(text: &[u8]) -> Result<(Vec<u8>, &[u8]), &'static str> {
    let is_separator = |byte: &u8| *byte == b',' || byte.is_ascii_whitespace();
    let [b'"', quoted @ ..] = text else {
        let end = text.iter().position(is_separator).unwrap_or(text.len());
        return Ok((text[..end].to_vec(), &text[end..]));
    };
    let mut value = Vec::new();
    let mut bytes = quoted.iter();
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => {
                let after = bytes.as_slice();
                return match after.first() {
                    Some(next) if !is_separator(next) => Err("a token has text after a value's closing quote"),
                    _ => Ok((value, after)),
                };
            }
            b'\\' => value.push(*bytes.next().ok_or(UNCLOSED)?),
            byte => value.push(*byte),
        }
    }
    Err(UNCLOSED)
}

const UNCLOSED: &str = "a token's quoted value has no closing quote";

/// Appends a value, quoted and escaped.
pub(super) fn push_quoted(to: &mut Vec<u8>, value: &[u8]) {
    to.push(b'"');
    for byte in value {
        if matches!(byte, b'"' | b'\\' | 127) || *byte < 32 && !matches!(byte, b'\r' | b'\n' | b'\t') {
            to.push(b'\\');
        }
        to.push(*byte);
    }
    to.push(b'"');
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directives_are_found_by_name() {
        let text = b" ,, realm=\"a\\\"b, c\" ,NONCE = x\tother=1,other=2,empty=\"\",last=y";
        let found = Directives::parse(text, &["realm", "nonce", "empty", "last"]).unwrap();
        let get = |name: &str| found.get(name).map(|value| String::from_utf8(value.to_vec()).unwrap());
        assert_eq!(get("realm").as_deref(), Some("a\"b, c"));
        assert_eq!(get("nonce").as_deref(), Some("x"));
        assert_eq!((get("empty").as_deref(), get("last").as_deref(), get("other")), (Some(""), Some("y"), None));
        let mut quoted = b"realm=".to_vec();
        push_quoted(&mut quoted, b"a\"\\\x01\n");
        assert_eq!(quoted, b"realm=\"a\\\"\\\\\\\x01\n\"");
        assert_eq!(Directives::parse(&quoted, &["realm"]).unwrap().get("realm"), Some(&b"a\"\\\x01\n"[..]));
    }

    #[test]
    fn what_is_no_list_of_directives_is_refused() {
        for bad in ["a", "=b", "a b=c", "a=\"b", "a=\"b\\", "a=\"b\"c", "a=1,A=2", "a=1,b"] {
            assert!(Directives::parse(bad.as_bytes(), &["a"]).is_err(), "{bad}");
        }
    }
}
