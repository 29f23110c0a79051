//! The scheme `x509`, whose ids are the subjects of certificates.

/// The names of attributes that Java's `X500Principal` accepts.
const KEYWORDS: &str = "CN C L S ST O OU T IP STREET DC DNQUALIFIER DNQ SURNAME GIVENNAME \
    INITIALS GENERATION EMAIL EMAILADDRESS UID SERIALNUMBER";

/// Whether the id is a list of `attribute=value`. The empty id is that of an empty subject.
pub(super) fn is_valid(id: &str) -> bool {
    let (mut is_escaped, mut is_quoted) = (false, false);
    let is_separator = |character| {
        let is_plain = !core::mem::take(&mut is_escaped);
        is_escaped = is_plain && character == '\\';
        is_quoted ^= is_plain && character == '"';
        is_plain && !is_quoted && matches!(character, ',' | ';' | '+')
    };
    let is_part = |part: &str| {
        part.split_once('=')
            .is_some_and(|(key, _)| is_attribute(key.trim()))
    };
    id.is_empty() || id.split(is_separator).all(is_part) && !is_escaped && !is_quoted
}

fn is_attribute(name: &str) -> bool {
    let is_number = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    let oid = name.strip_prefix("OID.").unwrap_or(name);
    (oid.contains('.') && oid.split('.').all(is_number))
        || KEYWORDS
            .split(' ')
            .any(|keyword| keyword.eq_ignore_ascii_case(name))
}

#[cfg(test)]
mod tests {
    #[test]
    fn an_id_is_a_distinguished_name() {
        for id in [
            "",
            "cn=a, O=b\\,c",
            "CN=a+OU=\"x,y\"",
            "2.5.4.5=#1302,DC=zk",
        ] {
            assert!(super::is_valid(id), "{id}");
        }
        for id in ["alice", "CN=a,", "CN=a,b", "X=a", "CN=\"a", "CN=a\\"] {
            assert!(!super::is_valid(id), "{id}");
        }
    }
}
