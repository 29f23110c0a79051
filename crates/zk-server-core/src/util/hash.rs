//! A keyed hash function for tables whose keys are chosen by clients. Without a secret key, a
//! client could choose names that all have the same hash, and slow the server down.
//!
//! No code iterates over such a table in its own order. So the effects of the core do not depend on
//! the key.

use alloc::string::String;
use core::hash::{BuildHasher, Hasher as _};

use hashbrown::HashTable;
use siphasher::sip::SipHasher13;

/// A secret key that creates hashers.
#[derive(Debug, Clone)]
pub(crate) struct HashKey(SipHasher13);

impl HashKey {
    pub(crate) fn new(seed: u64) -> Self {
        Self(SipHasher13::new_with_keys(seed, !seed))
    }

    /// The hash of a znode's key in the child index: its parent and its name.
    pub(crate) fn hash_child(&self, parent: u32, name: &[u8]) -> u64 {
        let mut hasher = self.0;
        // SipHash reads words of eight bytes, and is faster if the name begins a new word.
        hasher.write_u64(parent.into());
        hasher.hash(name)
    }

    /// The ancestors of `path` below the root, and then `path` itself, each with its
    /// [`hash_one`](BuildHasher::hash_one). The result has only those with a wanted length.
    ///
    /// All hashes together take one pass over the text. Hashing each ancestor separately would be
    /// too slow, because a path can have a thousand ancestors and 64 KiB.
    pub(crate) fn prefix_hashes<'a>(
        &self,
        path: &'a str,
        is_wanted: impl Fn(usize) -> bool,
    ) -> impl Iterator<Item = (&'a str, u64)> {
        let mut hasher = self.0;
        let mut hashed = 0;
        let slashes = memchr::memchr_iter(b'/', path.as_bytes()).skip(1);
        let ends = slashes.chain([path.len()]);
        ends.filter(move |&end| is_wanted(end))
            .filter_map(move |end| {
                hasher.write(path.as_bytes().get(hashed..end)?);
                hashed = end;
                Some((path.get(..end)?, finish_str_hash(hasher)))
            })
    }
}

impl BuildHasher for HashKey {
    type Hasher = SipHasher13;

    fn build_hasher(&self) -> SipHasher13 {
        self.0
    }
}

/// Computes hashes of paths, and reuses the hashed prefix of the last long path. A write hashes its
/// path and the parent's path, and a multi or a closing session hashes the paths of many
/// siblings. Comparing a long prefix is much faster than hashing it again.
#[derive(Debug)]
pub(crate) struct PathHasher {
    key: HashKey,
    prefix: String,
    prefix_hasher: SipHasher13,
}

impl PathHasher {
    /// Up to this length, hashing a whole path is as fast as reusing a prefix.
    const SHORT_PATH_BYTES: usize = 64;

    pub(crate) const fn new(key: HashKey) -> Self {
        Self {
            prefix_hasher: key.0,
            prefix: String::new(),
            key,
        }
    }

    pub(crate) fn hash(&mut self, path: &str) -> u64 {
        if path.len() <= Self::SHORT_PATH_BYTES {
            return self.key.0.hash(path.as_bytes());
        }
        let rest = path.strip_prefix(self.prefix.as_str()).unwrap_or_else(|| {
            self.prefix.clear();
            self.prefix_hasher = self.key.0;
            path
        });
        let last_slash = memchr::memrchr(b'/', rest.as_bytes());
        let (ancestors, name) = rest.split_at(last_slash.unwrap_or(0));
        self.prefix.push_str(ancestors);
        self.prefix_hasher.write(ancestors.as_bytes());
        self.prefix_hasher.hash(name.as_bytes())
    }
}

/// Whether a table should return its memory. Small tables would only grow again.
pub(crate) fn is_sparse<T>(table: &HashTable<T>) -> bool {
    table.capacity() > 4 * table.len() + 32
}

/// Ends the hash of a text in the same way as `str::hash`.
fn finish_str_hash(mut hasher: SipHasher13) -> u64 {
    hasher.write_u8(0xff);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec::Vec;

    #[test]
    fn the_hash_of_a_path_does_not_depend_on_the_path_before() {
        let key = HashKey::new(7);
        let long = "/ü€".repeat(PathHasher::SHORT_PATH_BYTES);
        let ends = ["", "/", "/a", "/ab", "/a/b", "/a/b/c", "a", "a/b", "/b/b"];
        let mut paths = ends.map(|end| [&long, end].concat()).to_vec();
        paths.extend(["/a".into(), long.replace('/', "-"), long.replace('ü', "ö")]);
        let mut hasher = PathHasher::new(key.clone());
        for first in &paths {
            for second in &paths {
                assert_eq!(hasher.hash(first), key.0.hash(first.as_bytes()));
                assert_eq!(hasher.hash(second), key.0.hash(second.as_bytes()));
            }
        }
    }

    #[test]
    fn prefixes_have_the_hashes_of_whole_paths() {
        let key = HashKey::new(7);
        for (path, expected) in [
            ("/", &["/"][..]),
            ("/a", &["/a"]),
            (
                "/name/of eight bytes/ü/",
                &["/name", "/name/of eight bytes", "/name/of eight bytes/ü"],
            ),
        ] {
            let prefixes: Vec<_> = key.prefix_hashes(path, |_| true).collect();
            let whole = key.prefix_hashes(path, |length| length == path.len());
            assert!(whole.eq([(path, key.hash_one(path))]));
            assert!(
                prefixes
                    .iter()
                    .all(|&(prefix, hash)| hash == key.hash_one(prefix))
            );
            let names = prefixes.iter().map(|&(prefix, _)| prefix);
            assert!(
                names.eq(expected
                    .iter()
                    .copied()
                    .chain((path.len() > 2).then_some(path)))
            );
        }
    }
}
