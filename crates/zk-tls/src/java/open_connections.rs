//! The open connections of a context, so that a reload can end those of distrusted peers.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use rustls::pki_types::{CertificateDer, UnixTime};

use crate::error::describe_problem;
use crate::java::verify::{PeerRole, TrustStore};
use crate::trust_flag::TrustFlag;
use crate::{CertificateInfo, DistrustedPeer, MaybeTlsStream};

/// The connections by the chain of their peer. Many clients share a certificate, and one check
/// then serves them all.
#[derive(Default)]
pub(super) struct OpenConnections(Mutex<BTreeMap<PeerChain, PeerConnections>>);

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct PeerChain {
    role: PeerRole,
    certificates: Vec<Vec<u8>>,
}

struct PeerConnections {
    /// A time at which the chain was valid.
    valid_at: UnixTime,
    /// The oldest generation of the stores against which one of the connections was checked.
    generation: u64,
    flags: Vec<Weak<TrustFlag>>,
}

impl OpenConnections {
    /// Adds a connection whose handshake has just ended, and has used the stores of `generation` or
    /// newer ones. A peer without a certificate has no trust to lose.
    pub(super) fn add(&self, stream: &MaybeTlsStream, role: PeerRole, generation: u64) {
        let certificates = Vec::from_iter(stream.peer_chain().iter().map(|der| der.to_vec()));
        let MaybeTlsStream::Tls(tls) = stream else {
            return;
        };
        if certificates.is_empty() {
            return;
        }
        let mut peers = self.lock();
        let peer = peers.entry(PeerChain { role, certificates });
        let peer = peer.or_insert_with(|| PeerConnections {
            valid_at: UnixTime::now(),
            generation,
            flags: Vec::new(),
        });
        peer.generation = peer.generation.min(generation);
        peer.flags.push(Arc::downgrade(&tls.trust));
    }

    /// Forgets the closed connections, and checks those of earlier generations against `store`.
    pub(super) fn close_distrusted(
        &self,
        store: &TrustStore,
        generation: u64,
    ) -> Vec<DistrustedPeer> {
        self.lock().retain(|_, peer| {
            peer.flags.retain(|flag| flag.strong_count() > 0);
            !peer.flags.is_empty()
        });
        // The checks take long, and handshakes must not wait for the lock meanwhile.
        let outdated: Vec<_> = self
            .lock()
            .extract_if(.., |_, peer| peer.generation < generation)
            .collect();
        let mut distrusted = Vec::new();
        for (chain, peer) in outdated {
            let certificates = chain
                .certificates
                .iter()
                .map(|der| CertificateDer::from_slice(der));
            let certificates = Vec::from_iter(certificates);
            let (leaf, others) = certificates.split_first().expect("a chain has a leaf");
            match store.verify_again(leaf, others, chain.role, peer.valid_at) {
                Ok(()) => self.put_back(chain, PeerConnections { generation, ..peer }),
                Err(problem) => {
                    let flags = peer.flags.iter().filter_map(Weak::upgrade);
                    flags.for_each(|flag| flag.withdraw());
                    let certificate = CertificateInfo::parse(leaf);
                    distrusted.push(DistrustedPeer {
                        subject: certificate.expect("the handshake has parsed it").subject,
                        problem: describe_problem(&problem),
                        connections: peer.flags.len(),
                    });
                }
            }
        }
        distrusted
    }

    /// The peer may have opened further connections during its check.
    fn put_back(&self, chain: PeerChain, mut checked: PeerConnections) {
        let mut peers = self.lock();
        if let Some(added) = peers.remove(&chain) {
            checked.flags.extend(added.flags);
        }
        peers.insert(chain, checked);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<PeerChain, PeerConnections>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
