//! Certificate policies: a CA may demand that one policy holds for a whole chain (RFC 5280 §6.1).
//!
//! Every policy is acceptable to us. So only the last level of the RFC's policy tree matters, and
//! a set replaces the tree, which can grow exponentially.

use std::collections::BTreeSet;

use rustls::CertificateError;
use x509_parser::prelude::{ParsedExtension, X509Certificate};

use super::{is_self_issued, other_problem, well_formed};

/// The encoded OID 2.5.29.32.0.
const ANY_POLICY: &[u8] = b"\x55\x1d\x20\x00";

type PolicySet<'a> = BTreeSet<&'a [u8]>;

/// `chain` begins with the peer's certificate, and ends below the trusted CA.
pub(super) fn check_policies(chain: &[&X509Certificate<'_>]) -> Result<(), CertificateError> {
    let mut policies = PolicySet::from([ANY_POLICY]);
    // How many more certificates may lack a policy, map policies, or use `ANY_POLICY`.
    let [mut optional_left, mut mappings_left, mut any_left] = [u32::MAX; 3];
    for (depth, certificate) in chain.iter().enumerate().rev() {
        let is_renewed_ca = depth > 0 && is_self_issued(certificate);
        policies = intersect_policies(&policies, certificate, any_left > 0 || is_renewed_ca);
        if depth > 0 {
            policies = map_policies(policies, certificate, mappings_left > 0)?;
        }
        if !is_renewed_ca {
            for left in [&mut optional_left, &mut mappings_left, &mut any_left] {
                *left = left.saturating_sub(1);
            }
        }
        if let Some(extension) = well_formed(certificate.policy_constraints())? {
            let limits = extension.value;
            optional_left = optional_left.min(limits.require_explicit_policy.unwrap_or(u32::MAX));
            mappings_left = mappings_left.min(limits.inhibit_policy_mapping.unwrap_or(u32::MAX));
        }
        if let Some(extension) = well_formed(certificate.inhibit_anypolicy())? {
            any_left = any_left.min(extension.value.skip_certs);
        }
    }
    if optional_left == 0 && policies.is_empty() {
        return Err(other_problem("lacks the policy that its CA requires"));
    }
    Ok(())
}

fn intersect_policies<'a>(
    allowed: &PolicySet<'a>,
    certificate: &'a X509Certificate<'_>,
    may_use_any: bool,
) -> PolicySet<'a> {
    let mut policies = PolicySet::new();
    for extension in certificate.extensions() {
        if let ParsedExtension::CertificatePolicies(listed) = extension.parsed_extension() {
            policies.extend(listed.iter().map(|policy| policy.policy_id.as_bytes()));
        }
    }
    let has_any = policies.remove(ANY_POLICY);
    policies.retain(|policy| allowed.contains(policy) || allowed.contains(ANY_POLICY));
    if has_any && may_use_any {
        policies.extend(allowed);
    }
    policies
}

/// Gives the policies the names that they have below `ca`.
fn map_policies<'a>(
    policies: PolicySet<'a>,
    ca: &'a X509Certificate<'_>,
    may_map: bool,
) -> Result<PolicySet<'a>, CertificateError> {
    let Some(extension) = well_formed(ca.policy_mappings())? else {
        return Ok(policies);
    };
    let (mut unmapped, mut mapped) = (policies.clone(), PolicySet::new());
    for mapping in &extension.value.mappings {
        let from = mapping.issuer_domain_policy.as_bytes();
        let to = mapping.subject_domain_policy.as_bytes();
        if from == ANY_POLICY || to == ANY_POLICY {
            return Err(CertificateError::BadEncoding);
        }
        unmapped.remove(from);
        if may_map && (policies.contains(from) || policies.contains(ANY_POLICY)) {
            mapped.insert(to);
        }
    }
    Ok(&unmapped | &mapped)
}
