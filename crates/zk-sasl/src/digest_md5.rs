//! DIGEST-MD5 without a security layer (RFC 2831).
//!
//! ```text
//! client ── empty ──────────────────────────────────> server
//!        <─ realm, nonce ───────────────────────────
//!        ── username, cnonce, response (its proof) ─>
//!        <─ rspauth (the server's proof) ───────────
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use md5::{Digest as _, Md5};
use subtle::ConstantTimeEq as _;

use crate::directives::{Directives, quote};
use crate::{SaslError, SaslService, ServerAnswer};

const NONCE_COUNT: &str = "00000001";
const CLIENT_METHOD: &str = "AUTHENTICATE";
const SERVER_METHOD: &str = "";

/// The realm and the digest-uri.
const fn names_of(service: SaslService) -> (&'static str, &'static str) {
    match service {
        SaslService::Clients => ("zk-sasl-md5", "zookeeper/zk-sasl-md5"),
        SaslService::Quorum => ("zk-quorum-sasl-md5", "zookeeper-quorum/zk-quorum-sasl-md5"),
    }
}

pub(crate) struct DigestClient {
    service: SaslService,
    user: String,
    password: String,
    /// `None` before the challenge.
    expected_proof: Option<String>,
}

impl DigestClient {
    pub(crate) fn new(service: SaslService, user: &str, password: &str) -> Self {
        Self {
            service,
            user: user.to_owned(),
            password: password.to_owned(),
            expected_proof: None,
        }
    }

    pub(crate) fn evaluate(&mut self, token: &[u8]) -> Result<Option<Vec<u8>>, SaslError> {
        let directives = Directives::parse(token)?;
        if let Some(expected) = &self.expected_proof {
            let is_proved = is_equal(directives.required("rspauth")?, expected);
            let wrong = || SaslError::new("the server does not know the password");
            return is_proved.then_some(None).ok_or_else(wrong);
        }
        let ((realm, uri), cnonce) = (names_of(self.service), new_nonce());
        let inputs = ProofInputs {
            user: &self.user,
            realm,
            password: &self.password,
            nonce: directives.required("nonce")?,
            cnonce: &cnonce,
            authzid: None,
            uri,
        };
        let [user, nonce] = [inputs.user, inputs.nonce].map(quote);
        let proof = inputs.proof(CLIENT_METHOD);
        self.expected_proof = Some(inputs.proof(SERVER_METHOD));
        let response = format!(
            "charset=utf-8,username={user},realm=\"{realm}\",nonce={nonce},nc={NONCE_COUNT},\
             cnonce=\"{cnonce}\",digest-uri=\"{uri}\",response={proof},qop=auth"
        );
        Ok(Some(response.into()))
    }
}

pub(crate) struct DigestServer {
    service: SaslService,
    users: Arc<BTreeMap<String, String>>,
    nonce: String,
}

impl DigestServer {
    pub(crate) fn new(service: SaslService, users: Arc<BTreeMap<String, String>>) -> Self {
        let nonce = new_nonce();
        Self {
            service,
            users,
            nonce,
        }
    }

    pub(crate) fn challenge(&self) -> Vec<u8> {
        let ((realm, _), nonce) = (names_of(self.service), &self.nonce);
        format!("realm=\"{realm}\",nonce=\"{nonce}\",charset=utf-8,algorithm=md5-sess").into()
    }

    pub(crate) fn check_response(self, token: &[u8]) -> Result<ServerAnswer, SaslError> {
        let (directives, (realm, uri)) = (Directives::parse(token)?, names_of(self.service));
        let (user, given_uri) = (
            directives.required("username")?,
            directives.required("digest-uri")?,
        );
        let is_absent_or = |name, expected: &str| {
            let value = directives.optional(name)?;
            Ok::<_, SaslError>(value.is_none_or(|value| value.eq_ignore_ascii_case(expected)))
        };
        let fits_challenge = directives.required("realm")? == realm
            && directives.required("nonce")? == self.nonce
            && given_uri.eq_ignore_ascii_case(uri)
            && is_absent_or("nc", NONCE_COUNT)?
            && is_absent_or("qop", "auth")?
            && is_absent_or("charset", "utf-8")?;
        if !fits_challenge {
            return Err(SaslError::new("the response does not fit the challenge"));
        }
        let authzid = directives.optional("authzid")?;
        if authzid.is_some_and(|authzid| authzid != user) {
            return Err(SaslError::new(format!("{user:?} claims another identity")));
        }
        // An unknown user takes as long as a known one.
        let password = self.users.get(user);
        let inputs = ProofInputs {
            user,
            realm,
            password: password.map_or("", String::as_str),
            nonce: &self.nonce,
            cnonce: directives.required("cnonce")?,
            authzid,
            uri: given_uri,
        };
        let expected = inputs.proof(CLIENT_METHOD);
        if !is_equal(directives.required("response")?, &expected) || password.is_none() {
            let text = format!("the user {user:?} is unknown, or the password is wrong");
            return Err(SaslError::new(text));
        }
        Ok(ServerAnswer {
            token: Some(format!("rspauth={}", inputs.proof(SERVER_METHOD)).into()),
            name: Some(user.to_owned()),
        })
    }
}

struct ProofInputs<'a> {
    user: &'a str,
    realm: &'a str,
    password: &'a str,
    nonce: &'a str,
    cnonce: &'a str,
    authzid: Option<&'a str>,
    uri: &'a str,
}

impl ProofInputs<'_> {
    /// RFC 2831 §2.1.2.1.
    fn proof(&self, method: &str) -> String {
        let (nonce, cnonce) = (self.nonce, self.cnonce);
        let secret = [self.user, self.realm, self.password].map(to_latin1_or_utf8);
        let mut a1 = Md5::digest(secret.join(&b':')).to_vec();
        for part in [nonce, cnonce].into_iter().chain(self.authzid) {
            a1.extend([b":", part.as_bytes()].concat());
        }
        let (a1, a2) = (hex_hash(a1), hex_hash(format!("{method}:{}", self.uri)));
        hex_hash(format!("{a1}:{nonce}:{NONCE_COUNT}:{cnonce}:auth:{a2}"))
    }
}

fn to_latin1_or_utf8(text: &str) -> Vec<u8> {
    let latin1: Result<Vec<u8>, _> = text.chars().map(u8::try_from).collect();
    latin1.unwrap_or_else(|_| text.into())
}

fn hex_hash(input: impl AsRef<[u8]>) -> String {
    format!("{:032x}", u128::from_be_bytes(Md5::digest(input).into()))
}

fn is_equal(left: &str, right: &str) -> bool {
    left.as_bytes().ct_eq(right.as_bytes()).into()
}

fn new_nonce() -> String {
    STANDARD.encode(rand::random::<[u8; 30]>())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{ClientLogin, ServerLogin};

    const RESPONSE: &str = "username=\"alice\",realm=\"zk-sasl-md5\",nonce=\"bm9uY2U=\",\
        cnonce=\"Y25vbmNl\",digest-uri=\"zookeeper/zk-sasl-md5\",\
        response=722c67bdecf9c617e0c4914ec92ae252";

    fn check(response: impl AsRef<[u8]>) -> Result<String, SaslError> {
        let server = DigestServer {
            service: SaslService::Clients,
            users: Arc::new([("alice".into(), "wonderland".into())].into()),
            nonce: "bm9uY2U=".into(),
        };
        let answer = server.check_response(response.as_ref())?;
        assert_eq!(answer.name.as_deref(), Some("alice"));
        Ok(String::from_utf8(answer.token.unwrap()).unwrap())
    }

    #[test]
    fn the_proofs_equal_known_values() {
        let proof = "rspauth=6548b4702a9946c1cc347f93d0d5e3a3";
        assert_eq!(check(RESPONSE).unwrap(), proof);
        let loose = RESPONSE
            .replace(',', " ")
            .replace("username=", "UserName = ");
        assert_eq!(check(loose + ",,qop=\"auth\",x=1,x=2").unwrap(), proof);
        let with_authzid = RESPONSE.replace(
            "722c67bdecf9c617e0c4914ec92ae252",
            "80e9b9f6fabe26e390a7bab3fd8a6ee8,authzid=\"alice\"",
        );
        let proof = "rspauth=624cffc035ddc283bce1a25cd6bcaec2";
        assert_eq!(check(with_authzid).unwrap(), proof);
    }

    #[test]
    fn a_response_that_breaks_a_rule_is_refused() {
        let too_long = format!(",x={}", "a".repeat(4096));
        for extra in [
            ",username=alice",
            ",nc=00000002",
            ",qop=auth-conf",
            ",x=\"",
            &too_long,
        ] {
            assert!(check(format!("{RESPONSE}{extra}")).is_err(), "{extra}");
        }
        for (from, to) in [
            ("bm9u", "bm9v"),
            ("alice", "bob"),
            ("722c", "722d"),
            ("cnonce", "x"),
        ] {
            assert!(check(RESPONSE.replace(from, to)).is_err(), "{from}");
        }
    }

    /// CVE-2026-100252.
    #[test]
    fn a_user_cannot_claim_another_identity() {
        let inputs = ProofInputs {
            user: "alice",
            realm: "zk-sasl-md5",
            password: "wonderland",
            nonce: "bm9uY2U=",
            cnonce: "Y25vbmNl",
            authzid: Some("super"),
            uri: "zookeeper/zk-sasl-md5",
        };
        let proof = inputs.proof(CLIENT_METHOD) + ",authzid=super";
        let refusal = check(RESPONSE.replace("722c67bdecf9c617e0c4914ec92ae252", &proof));
        assert!(refusal.unwrap_err().0.contains("another identity"));
    }

    #[test]
    fn a_client_refuses_a_server_without_the_password() {
        let mut client = DigestClient::new(SaslService::Quorum, "zk", "secret");
        client.evaluate(b"nonce=1").unwrap();
        assert!(
            client
                .evaluate(b"rspauth=6548b4702a9946c1cc347f93d0d5e3a3")
                .is_err()
        );
    }

    #[test]
    fn an_unknown_user_has_no_empty_password() {
        let mut server = ServerLogin::digest_md5([("bob", "")]).begin(SaslService::Clients);
        let challenge = server.evaluate(&[]).unwrap().token.unwrap();
        let response = DigestClient::new(SaslService::Clients, "eve", "").evaluate(&challenge);
        assert!(server.evaluate(&response.unwrap().unwrap()).is_err());
    }

    proptest! {
        #[test]
        fn any_user_logs_in_once(user in ".{0,20}", password in ".{0,20}") {
            let service = SaslService::Clients;
            let mut server = ServerLogin::digest_md5([(&user, &password)]).begin(service);
            let (mut client, first) = ClientLogin::digest_md5(&user, password).begin(service, "")?;
            let response = client.evaluate(server.evaluate(&first)?.token.as_deref())?.unwrap();
            let last = server.evaluate(&response)?;
            prop_assert_eq!(last.name, Some(user));
            prop_assert_eq!(client.evaluate(last.token.as_deref())?, None);
            prop_assert!(server.evaluate(&response).is_err() && server.evaluate(&first).is_err());
        }

        #[test]
        fn no_other_token_is_accepted(token: Vec<u8>) {
            prop_assert!(check(token).is_err());
        }
    }
}
