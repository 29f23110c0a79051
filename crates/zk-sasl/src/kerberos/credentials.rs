//! Credentials from a given keytab or ticket cache.
//!
//! `libgssapi` can use only the files that the environment of the process names. Each section of a
//! JAAS file can have its own keytab, so this module calls `gss_acquire_cred_from` itself.

use std::ffi::{CStr, CString};
use std::ptr::null_mut;

use libgssapi::credential::Cred;
use libgssapi::error::{Error, MajorFlags};
use libgssapi::oid::{GSS_MECH_KRB5, GSS_NT_KRB5_PRINCIPAL};
use libgssapi_sys as sys;

use crate::SaslError;

/// The values are those of `gss_cred_usage_t`.
#[derive(Clone, Copy)]
pub(super) enum CredentialUse {
    Initiate = 1,
    Accept = 2,
}

/// Acquires credentials for Kerberos alone. `store` has the keys of MIT's credential store.
#[expect(unsafe_code, reason = "libgssapi lacks this function of the C library")]
pub(super) fn acquire(
    principal: Option<&str>,
    usage: CredentialUse,
    store: &[(&CStr, String)],
) -> Result<Cred, SaslError> {
    let values: Result<Vec<_>, _> = store.iter().map(|entry| CString::new(&*entry.1)).collect();
    let values = values.map_err(|_| SaslError::new("a path contains a null character"))?;
    let element = |((key, _), value): (&(&CStr, _), &CString)| sys::gss_key_value_element_desc {
        key: key.as_ptr(),
        value: value.as_ptr(),
    };
    let mut elements: Vec<_> = store.iter().zip(&values).map(element).collect();
    let set = sys::gss_key_value_set_desc {
        count: u32::try_from(elements.len()).expect("a store has few keys"),
        elements: elements.as_mut_ptr(),
    };
    let [mut name_type, mut mechanism] = [&*GSS_NT_KRB5_PRINCIPAL, &*GSS_MECH_KRB5].map(to_oid);
    let mut mechanisms = sys::gss_OID_set_desc {
        count: 1,
        elements: &mut mechanism,
    };
    let (mut name, mut credentials, mut minor) = (null_mut(), null_mut(), 0);
    // SAFETY: Each pointer is null or refers to a value that outlives this block. The library
    // writes only to `minor`, `name` and `credentials`. `name` is released once, and `Cred` becomes
    // the only owner of `credentials`, which is null after an error.
    let (major, credentials) = unsafe {
        let mut major = principal.map_or(sys::GSS_S_COMPLETE, |principal| {
            let mut text = sys::gss_buffer_desc {
                length: principal.len(),
                value: principal.as_ptr().cast_mut().cast(),
            };
            sys::gss_import_name(&mut minor, &mut text, &mut name_type, &mut name)
        });
        if major == sys::GSS_S_COMPLETE {
            major = sys::gss_acquire_cred_from(
                &mut minor,
                name,
                u32::MAX,
                &mut mechanisms,
                usage as i32,
                if store.is_empty() {
                    std::ptr::null()
                } else {
                    &set
                },
                &mut credentials,
                null_mut(),
                null_mut(),
            );
        }
        sys::gss_release_name(&mut 0, &mut name);
        (major, Cred::from_c(credentials))
    };
    if major == sys::GSS_S_COMPLETE {
        return Ok(credentials);
    }
    let major = MajorFlags::from_bits_retain(major);
    let (owner, error) = (principal.unwrap_or("this user"), Error { major, minor });
    Err(SaslError::new(format!(
        "no Kerberos credentials for {owner}: {error}"
    )))
}

fn to_oid(bytes: &[u8]) -> sys::gss_OID_desc {
    sys::gss_OID_desc {
        length: u32::try_from(bytes.len()).expect("an OID is short"),
        elements: bytes.as_ptr().cast_mut().cast(),
    }
}
