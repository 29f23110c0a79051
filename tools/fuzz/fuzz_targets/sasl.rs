//! Any token of DIGEST-MD5, JAAS file, rules and name. No token may complete a login, because the
//! fuzzer cannot compute a proof for a random nonce.
#![no_main]

use libfuzzer_sys::fuzz_target;
use zk_sasl::{ClientLogin, JaasFile, NameRules, SaslService, ServerLogin};

/// Separates the token, the JAAS file, the rules and the name in the input.
const INPUT_SEPARATOR: u8 = 0;
/// The time of a pattern is the product of its size and the length of the name.
const RULE_CHARS_MAX: usize = 128;

fuzz_target!(|input: &[u8]| {
    let mut parts = input.split(|&byte| byte == INPUT_SEPARATOR);
    let token = parts.next().unwrap_or_default();
    let mut text = || String::from_utf8_lossy(parts.next().unwrap_or_default()).into_owned();
    let (jaas, rules, name) = (text(), text(), text());
    check_server(token);
    check_client(token);
    if let Ok(file) = JaasFile::parse(&jaas, |name| (name.len() < 4).then(|| "${x}".to_owned())) {
        _ = (file.server_login("Server"), file.client_login("Server"));
    }
    let [rules, name] =
        [rules, name].map(|text| text.chars().take(RULE_CHARS_MAX).collect::<String>());
    if let Ok(mut rules) = NameRules::parse(&rules) {
        rules.default_realm = Some("CORP".to_owned());
        if let Ok(id) = rules.id_of(&name) {
            assert_eq!(
                id.split('@').nth(1),
                name.split('@').nth(1),
                "the realm stays"
            );
        }
    }
});

/// The server's nonce replaces `NONCE`, so that a token can get as far as the check of its proof.
fn check_server(token: &[u8]) {
    let mut server = ServerLogin::digest_md5([("bob", "secret")]).begin(SaslService::Clients);
    let Ok(first) = server.evaluate(token) else {
        return;
    };
    assert_eq!(first.name, None);
    let challenge = String::from_utf8(first.token.unwrap()).unwrap();
    let nonce = challenge.split('"').nth(3).unwrap();
    let response = match str::from_utf8(token) {
        Ok(text) => text.replace("NONCE", nonce).into_bytes(),
        Err(_) => token.to_vec(),
    };
    assert!(server.evaluate(&response).is_err());
}

fn check_client(token: &[u8]) {
    let login = ClientLogin::digest_md5("bob", "secret");
    let (mut client, _) = login.begin(SaslService::Clients, "zk1").unwrap();
    for token in [token, &b"nonce=a"[..], token] {
        assert_ne!(client.evaluate(Some(token)), Ok(None));
    }
}
