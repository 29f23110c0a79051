//! NIST's Public Key Interoperability Test Suite (PKITS), with its default settings.
//!
//! The verifier refuses each invalid chain, and exactly those valid chains that `LIMITS` lists.
//! The data comes from the Python package `cryptography_vectors`. Its certificates expire in 2030,
//! so this test is inside the crate, where it can choose the time.
#![expect(clippy::disallowed_methods, reason = "reads the suite's files")]

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{env, fs};

use rustls::pki_types::{CertificateDer, UnixTime};

use super::{PeerRole, RevocationList, TrustStore};
use crate::error::describe_problem;
use crate::java::certificate::parse_certificate;
use crate::java::der::{DerError, DerReader, EXPLICIT_0, SEQUENCE, SET};

const CASES: usize = 224;
const JANUARY_2020: Duration = Duration::from_secs(1_577_836_800);
const INTEGER: u8 = 0x02;
const REVOCATION_LISTS: u8 = 0xa1;

/// The invalid chains whose names do not begin with `Invalid` (PKITS §4.4.1 and §4.8).
const OTHER_INVALID_CASES: [&str; 7] = [
    "MissingCRLTest1",
    "DifferentPoliciesTest4",
    "DifferentPoliciesTest5",
    "DifferentPoliciesTest7",
    "DifferentPoliciesTest8",
    "DifferentPoliciesTest9",
    "DifferentPoliciesTest12",
];

/// The valid chains that the verifier refuses, each group with a part of its error.
const LIMITS: &[(&str, &[&str])] = &[
    // The CA has several keys. The key that signs a certificate must also sign its list.
    (
        "without a current revocation list",
        &[
            "ValidBasicSelfIssuedCRLSigningKeyTest6",
            "ValidBasicSelfIssuedNewWithOldTest4",
            "ValidBasicSelfIssuedOldWithNewTest1",
            "ValidSelfIssuedDNnameConstraintsTest19",
            "ValidSelfIssuedinhibitAnyPolicyTest7",
            "ValidSelfIssuedinhibitAnyPolicyTest9",
            "ValidSelfIssuedinhibitPolicyMappingTest7",
            "ValidSelfIssuedpathLenConstraintTest15",
            "ValidSelfIssuedpathLenConstraintTest17",
            "ValidSelfIssuedrequireExplicitPolicyTest6",
        ],
    ),
    // The CA has a separate key for its lists.
    (
        "needs cRLSign",
        &["ValidSeparateCertificateandCRLKeysTest19"],
    ),
    // Delta lists, indirect lists and lists for only some reasons are not supported.
    (
        "use the CA's complete list",
        &[
            "ValidIDPwithindirectCRLTest22",
            "ValidIDPwithindirectCRLTest24",
            "ValidIDPwithindirectCRLTest25",
            "ValidcRLIssuerTest28",
            "ValidcRLIssuerTest29",
            "ValidcRLIssuerTest30",
            "ValidcRLIssuerTest33",
            "ValiddeltaCRLTest2",
            "ValiddeltaCRLTest5",
            "ValiddeltaCRLTest7",
            "ValiddeltaCRLTest8",
            "ValidonlySomeReasonsTest18",
            "ValidonlySomeReasonsTest19",
        ],
    ),
    // The names of an issuer and of its CA must be equal byte for byte.
    (
        "has an unknown CA",
        &[
            "ValidNameChainingCapitalizationTest5",
            "ValidNameChainingWhitespaceTest3",
            "ValidNameChainingWhitespaceTest4",
            "ValidRolloverfromPrintableStringtoUTF8StringTest10",
            "ValidUTF8StringCaseInsensitiveMatchTest11",
        ],
    ),
    // DSA is not supported.
    (
        "unsupported algorithm",
        &[
            "ValidDSAParameterInheritanceTest5",
            "ValidDSASignaturesTest4",
        ],
    ),
    // An empty subject is an id in ACLs too, so the constraints on subjects apply to it.
    (
        "a name that its CA may not sign",
        &["ValidDNnameConstraintsTest14"],
    ),
    // Serial numbers have no sign, so a list with -1 also revokes 255.
    ("is revoked", &["ValidNegativeSerialNumberTest14"]),
];

#[test]
#[ignore = "needs cryptography_vectors: cargo xtask test interop"]
fn no_invalid_chain_is_accepted_and_each_refused_valid_chain_is_listed() {
    let directory = find_data();
    let anchor = fs::read(directory.join("certs/TrustAnchorRootCertificate.crt")).unwrap();
    let files: Vec<_> = fs::read_dir(directory.join("smime")).unwrap().collect();
    assert_eq!(files.len(), CASES);
    let mut failures = Vec::new();
    for file in files {
        let path = file.unwrap().path();
        let name = path.file_stem().unwrap().to_str().unwrap();
        let name = name.strip_prefix("Signed").unwrap();
        let case = Case::parse(&read_signature(&path)).ok().unwrap();
        let result = case
            .parse_lists()
            .and_then(|lists| case.verify(&anchor, Some(lists)));
        let is_invalid = name.starts_with("Invalid") || OTHER_INVALID_CASES.contains(&name);
        let is_expected = match LIMITS.iter().find(|(_, names)| names.contains(&name)) {
            Some((reason, _)) => result.as_ref().is_err_and(|error| error.contains(reason)),
            None => result.is_err() == is_invalid,
        };
        if !is_expected {
            failures.push(format!("{name}: {result:?}"));
        }
        // The first of the limits would hide the rules that these cases test.
        let has_renewed_ca = name.contains("SelfIssued") && !name.contains("BasicSelfIssued");
        if has_renewed_ca && case.verify(&anchor, None).is_err() != is_invalid {
            failures.push(format!("{name}: wrong result without revocation lists"));
        }
    }
    failures.sort();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

fn find_data() -> PathBuf {
    let python = env::var_os("ZK_TESTS_PYTHON").unwrap_or_else(|| "python3".into());
    let script = "import cryptography_vectors; print(cryptography_vectors.__path__[0])";
    let output = Command::new(python).args(["-c", script]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    Path::new(String::from_utf8(output.stdout).unwrap().trim()).join("x509/PKITS_data")
}

/// Each case is an e-mail, whose signature includes the chain and the revocation lists.
fn read_signature(path: &Path) -> Vec<u8> {
    let mail = fs::read_to_string(path).unwrap();
    let (_, attachment) = mail.split_once("filename=\"smime.p7s\"").unwrap();
    let base64 = attachment.split_once("--").unwrap().0.trim();
    let block = format!("-----BEGIN CMS-----\n{base64}\n-----END CMS-----\n");
    pem::parse(block).unwrap().into_contents()
}

struct Case {
    leaf: CertificateDer<'static>,
    others: Vec<CertificateDer<'static>>,
    lists: Vec<Vec<u8>>,
}

impl Case {
    /// Reads `SignedData` (RFC 5652 §5.1).
    fn parse(der: &[u8]) -> Result<Self, DerError> {
        let mut content = DerReader(der).enter(SEQUENCE)?;
        content.read_oid()?;
        let mut fields = content.enter(EXPLICIT_0)?.enter(SEQUENCE)?;
        for skipped in [INTEGER, SET, SEQUENCE] {
            fields.read(skipped)?;
        }
        let mut certificates = fields.enter(EXPLICIT_0)?.into_values()?;
        let lists = fields.enter(REVOCATION_LISTS)?.into_values()?;
        let mut signer = fields.enter(SET)?.enter(SEQUENCE)?;
        signer.read(INTEGER)?;
        let mut signer_id = signer.enter(SEQUENCE)?;
        let (issuer, serial) = (signer_id.read(SEQUENCE)?, signer_id.read(INTEGER)?);
        let position = certificates.iter().position(|der| {
            let certificate = parse_certificate(der).unwrap();
            certificate.issuer().as_raw().ends_with(issuer) && certificate.raw_serial() == serial
        });
        Ok(Self {
            leaf: certificates.remove(position.unwrap()).into(),
            others: certificates.into_iter().map(Into::into).collect(),
            lists,
        })
    }

    fn parse_lists(&self) -> Result<Vec<RevocationList>, String> {
        let mut lists = Vec::new();
        for der in &self.lists {
            lists.extend(RevocationList::parse_all("list.crl".as_ref(), der)?);
        }
        Ok(lists)
    }

    fn verify(&self, anchor: &[u8], lists: Option<Vec<RevocationList>>) -> Result<(), String> {
        let store = TrustStore::new([anchor.to_vec().into()], lists.map(Into::into));
        let now = UnixTime::since_unix_epoch(JANUARY_2020);
        let result = store.verify(&self.leaf, &self.others, PeerRole::Client, now);
        result.map_err(|problem| describe_problem(&problem))
    }
}
