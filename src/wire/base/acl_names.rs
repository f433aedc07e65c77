//! The ids that ACL entries of the schemes `sasl` and `x509` may have.

/// The number of the extension subjectAltName. It is the attribute in the identity of a certificate without a subject.
pub const ALTERNATIVE_NAME: &str = "2.5.29.17";

/// Whether ZooKeeper accepts `text` as a SASL name: any text without `@`, `service@REALM` or `service/host@REALM`
/// (parity A-40).
pub fn is_sasl_name(text: &str) -> bool {
    let Some((who, realm)) = text.split_once('@') else { return true };
    !realm.contains(['/', '@']) && who.matches('/').count() <= 1
}

/// Whether `text` may be the id of an ACL entry of scheme x509: a name that `X500Principal` reads.
pub fn is_x509_name(text: &str) -> bool {
    let text = text.trim();
    text.is_empty() || pieces(text).is_some_and(|pieces| pieces.into_iter().all(is_attribute))
}

/// Splits a distinguished name into its attributes. `None` if a quotation or an escape is unterminated.
fn pieces(text: &str) -> Option<Vec<&str>> {
    let (mut found, mut from, mut is_quoted) = (Vec::new(), 0, false);
    let mut chars = text.char_indices();
    while let Some((at, c)) = chars.next() {
        match c {
            '\\' => drop(chars.next()?),
            '"' => is_quoted = !is_quoted,
            ',' | ';' | '+' if !is_quoted => {
                found.push(&text[from..at]);
                from = at + 1;
            }
            _ => {}
        }
    }
    found.push(&text[from..]);
    (!is_quoted).then_some(found)
}

fn is_attribute(text: &str) -> bool {
    const NAMES: [&str; 20] = [
        "CN",
        "C",
        "L",
        "S",
        "ST",
        "O",
        "OU",
        "T",
        "IP",
        "STREET",
        "DC",
        "DNQ",
        "DNQUALIFIER",
        "SURNAME",
        "GIVENNAME",
        "INITIALS",
        "GENERATION",
        "EMAIL",
        "EMAILADDRESS",
        "UID",
    ];
    let Some((name, value)) = text.split_once('=') else { return false };
    let (name, value) = (name.trim().to_ascii_uppercase(), value.trim());
    let number = name.strip_prefix("OID.").unwrap_or(&name);
    let is_number = number.contains('.') && number.split('.').all(|part| part.parse::<u64>().is_ok());
    if !(is_number || name == "SERIALNUMBER" || NAMES.contains(&&*name)) {
        return false;
    }
    if let Some(digits) = value.strip_prefix('#') {
        // A DER value in hexadecimal, which has at least a tag byte and a length byte.
        return digits.len() >= 4
            && digits.len().is_multiple_of(2)
            && digits.chars().all(|digit| digit.is_ascii_hexdigit());
    }
    if let Some(quoted) = value.strip_prefix('"') {
        // Nothing may follow the quotation.
        let bare = quoted.replace("\\\\", "").replace("\\\"", "");
        return bare.find('"').is_some_and(|end| end + 1 == bare.len());
    }
    has_good_escapes(value)
}

fn has_good_escapes(value: &str) -> bool {
    let mut chars = value.chars();
    while let Some(c) = chars.next() {
        let is_good = match c {
            '\\' => match chars.next() {
                Some(c) if c.is_ascii_hexdigit() => chars.next().is_some_and(|c| c.is_ascii_hexdigit()),
                Some(c) => ",=+<>#;\"\\ ".contains(c),
                None => false,
            },
            c => !"\"<>".contains(c),
        };
        if !is_good {
            return false;
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_plain_or_principals() {
        for good in ["", "alice", "a/b/c", "alice@REALM", "zk/host.example@REALM", "@", "/@"] {
            assert!(is_sasl_name(good), "{good}");
        }
        for bad in ["a@b@c", "a/b/c@R", "a@R/b"] {
            assert!(!is_sasl_name(bad), "{bad}");
        }
    }

    #[test]
    fn an_id_is_a_name_that_java_reads() {
        for good in [
            "",
            "CN=a, O=b, C=DE",
            "CN=\"x, y\"",
            "CN=a+OU=b,O=c",
            "CN=",
            "1.2.3.4=x",
            "OID.1.2.3.4=#0c0178",
            "CN=a;O=b",
            "cn =A",
            "CN=a\\2Cb",
            "CN=#0c0178",
            "CN=a#b",
            "CN=a=b",
            "CN=a\\ b",
            "CN=\"a\" ,O=c",
            "O=\\#a",
            "EMAILADDRESS=a@b.c,CN=z",
            "CN=*.x",
        ] {
            assert!(is_x509_name(good), "{good}");
        }
        for bad in [
            "foo=bar",
            "CN",
            "CN=a,",
            "dn=1",
            "CN=a+",
            "=a",
            "CN=\"a",
            "CN=a\"b",
            "CN=a<b",
            "CN=#zz",
            "CN=a+b",
            "CN=a\\zb",
            "CN=\"a\"b",
            "CN=a\\",
            ",CN=a",
            "CN=a,,O=b",
            "C N=a",
            "1.2.=a",
            "CN=#",
            "CN=#0",
            "TITLE=q",
            "anyone",
        ] {
            assert!(!is_x509_name(bad), "{bad}");
        }
    }
}
