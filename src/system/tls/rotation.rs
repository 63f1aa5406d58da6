//! The secret files with which a running cluster changes its secret.
//!
//! | step | the node uses | it also accepts |
//! |---|---|---|
//! | 1 | the old secret | the new one |
//! | 2 | the new secret | the old one |
//! | 3 | the new secret | no other |
//!
//! Some keys must be equal on all nodes at all times. The hash seed, for example, orders the items
//! of stored collections. So the files carry these *lasting keys* of the first secret along, and
//! nodes that can connect always agree on them. None of them grants access: a later secret is mixed
//! into every gossip key, as its *binding*.
//!
//! ```text
//! chickadee-secrets-1: hex of { `Contents` in postcard │ SHA-256 of that (32) }
//! ```
//!
//! The form is opaque, so that nobody copies a secret out of it without its lasting keys.

use chickadee_base::types::{ClusterName, SecretIds};
use memchr::memmem;
use ring::digest::{SHA256, SHA256_OUTPUT_LEN, digest};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::secret::{DerivedKey, LastingKey, Rotation, SECRET_MIN, Secret, SecretError, from_hex};

const MARKER: &str = "chickadee-secrets-1:";

/// The longest file. It has room for the longest plain secret, and the keys of 100 clusters.
pub(super) const FILE_MAX: usize = 64 << 10;

#[derive(Serialize, Deserialize)]
struct Contents<'a> {
    step: u8,
    used: &'a [u8],
    #[serde(borrow)]
    second: Option<&'a [u8]>,
    #[serde(borrow)]
    lasting: Vec<(ClusterName, [&'a [u8]; 3])>,
}

impl Contents<'_> {
    fn to_text(&self) -> Zeroizing<String> {
        // The capacities avoid reallocations, which would leave copies that are not wiped.
        let bytes = postcard::to_extend(self, Vec::with_capacity(FILE_MAX));
        let bytes = Zeroizing::new(bytes.expect("plain fields can be encoded"));
        let mut text = Zeroizing::new(String::with_capacity(FILE_MAX));
        text.push_str(MARKER);
        text.push_str(&Zeroizing::new(hex::encode(&*bytes)));
        text.push_str(&hex::encode(digest(&SHA256, &bytes)));
        text.push('\n');
        text
    }
}

/// Returns whether a file is meant to have this form. It is then never taken as a plain secret.
pub(super) fn has_marker(file: &[u8]) -> bool {
    memmem::find(file, MARKER.as_bytes()).is_some()
}

pub(super) fn decode(file: &[u8]) -> Option<Secret> {
    let bytes = from_hex(file.trim_ascii().strip_prefix(MARKER.as_bytes())?)?;
    let (body, checksum) = bytes.split_last_chunk::<SHA256_OUTPUT_LEN>()?;
    let Contents { step, used, second, lasting } = postcard::from_bytes(body).ok()?;
    let is_short = second.into_iter().chain([used]).any(|it| it.len() < SECRET_MIN);
    if is_short || digest(&SHA256, body).as_ref() != checksum {
        return None;
    }
    let key = |bytes: &[u8]| bytes.try_into().ok().map(DerivedKey::new);
    let lasting = lasting.into_iter().map(|(cluster, [seed, users, gossip])| {
        Some((cluster, [key(seed)?, key(users)?, key(gossip)?]))
    });
    let second = second.map(|bytes| Box::new(Secret::of(bytes)));
    let rotation = Rotation { step, second, lasting: lasting.collect::<Option<_>>()? };
    Some(Secret { rotation, ..Secret::of(used) })
}

impl Secret {
    /// Returns the files of the three steps from this secret to `next`. They serve `clusters`, and
    /// all that this file was made for.
    pub fn rotation_files(
        &self,
        next: &Self,
        clusters: &[ClusterName],
    ) -> Result<[Zeroizing<String>; 3], SecretError> {
        if self.rotation.second.is_some() {
            return Err(SecretError::Unfinished);
        }
        let mut lasting = self.rotation.lasting.clone();
        for cluster in clusters {
            self.check_cluster(cluster)?;
            lasting
                .insert(cluster.clone(), LastingKey::ALL.map(|it| self.lasting_key(it, cluster)));
        }
        let lasting: Vec<_> = lasting
            .iter()
            .map(|(cluster, keys)| (cluster.clone(), keys.each_ref().map(|key| key.as_slice())))
            .collect();
        let old = self.bytes.as_slice();
        let new = next.bytes.as_slice();
        Ok([(1, old, Some(new)), (2, new, Some(old)), (3, new, None)].map(
            |(step, used, second)| {
                Contents { step, used, second, lasting: lasting.clone() }.to_text()
            },
        ))
    }

    /// Checks that a node of `cluster` may run with this file.
    pub fn check_cluster(&self, cluster: &ClusterName) -> Result<(), SecretError> {
        let lasting = &self.rotation.lasting;
        if lasting.is_empty() || lasting.contains_key(cluster) {
            Ok(())
        } else {
            Err(SecretError::OtherCluster(cluster.clone()))
        }
    }

    /// Returns the secret that is accepted beside this one, during a change.
    pub fn second(&self) -> Option<&Self> {
        self.rotation.second.as_deref()
    }

    /// Returns the step of the change, while there is a second secret.
    pub fn step(&self) -> Option<u8> {
        self.second().and(Some(self.rotation.step))
    }

    /// Returns the fingerprints of this secret and the second one.
    pub fn ids(&self) -> SecretIds {
        let id = |secret: &Self| {
            let [a, b, c, d, ..] = *secret.derive("fingerprint", &[]);
            u32::from_le_bytes([a, b, c, d]).max(1)
        };
        SecretIds { used: id(self), second: self.second().map(id) }
    }

    /// Returns the gossip binding of this secret, and then that of the second one. A cluster's
    /// first secret has none, so that it works with every release.
    pub fn gossip_bindings(&self, cluster: &ClusterName) -> Vec<Option<DerivedKey>> {
        let first_key = self.lasting_key(LastingKey::Gossip, cluster);
        let binding = |secret: &Self| {
            let is_later = LastingKey::Gossip.derive(secret, cluster) != first_key;
            is_later.then(|| secret.derive("gossip-binding", &[cluster.as_str().as_bytes()]))
        };
        std::iter::once(self).chain(self.second()).map(binding).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster() -> ClusterName {
        "c".parse().unwrap()
    }

    fn files(old: &Secret, next: u8) -> [Zeroizing<String>; 3] {
        old.rotation_files(&Secret::from_random([next; 32]), &[cluster()]).unwrap()
    }

    #[test]
    fn two_changes_keep_the_lasting_keys_and_connect_only_compatible_steps() {
        let mut all = vec![Secret::from_random([1; 32])];
        for next in [2, 3] {
            let steps = files(all.last().unwrap(), next);
            all.extend(steps.map(|text| Secret::parse(text.as_bytes()).unwrap()));
        }
        let name = &cluster();
        let lasting = |it: &Secret| (it.digest_seed(name), it.users_key(name), it.gossip_key(name));
        for pair in all.windows(2) {
            assert_eq!(lasting(&pair[0]), lasting(&pair[1]));
            assert!(pair[0].ids().can_connect_to(pair[1].ids()));
            assert!(pair[0].gossip_bindings(name).contains(&pair[1].gossip_bindings(name)[0]));
        }
        for (one, other) in [(0, 2), (1, 3), (0, 3), (3, 6)] {
            assert!(!all[one].ids().can_connect_to(all[other].ids()));
            assert_ne!(all[one].gossip_bindings(name)[0], all[other].gossip_bindings(name)[0]);
        }
        assert_eq!(all[0].gossip_bindings(name), [None]);
        assert!(matches!(all[1].rotation_files(&all[0], &[]), Err(SecretError::Unfinished)));
    }

    #[test]
    fn a_damaged_file_is_refused_and_two_plain_lines_stay_one_secret() {
        let old = Secret::from_random([1; 32]);
        let text = files(&old, 2)[0].to_string();
        assert!(Secret::parse(text.replace('\n', "\r\n").as_bytes()).is_ok());
        for damaged in [&text[..100], &text.replace("0202", "0203"), &format!("# ours\n{text}")] {
            assert!(matches!(Secret::parse(damaged.as_bytes()), Err(SecretError::Damaged)));
        }
        let two_lines = old.to_file_text().repeat(2);
        let plain = Secret::parse(two_lines.as_bytes()).unwrap();
        assert_eq!((plain.bytes.as_slice(), plain.step()), (two_lines.trim().as_bytes(), None));
    }

    #[test]
    fn the_files_keep_their_bytes() {
        let mut golden = chickadee_base::golden::Golden::open("secret_rotation");
        let text = golden.check("use", files(&Secret::from_random([1; 32]), 2)[1].as_bytes());
        let secret = Secret::parse(&text).unwrap();
        golden.check("ids", &secret.ids().to_stat().to_be_bytes());
        golden.check("binding", secret.gossip_bindings(&cluster())[0].as_ref().unwrap().as_slice());
        golden.finish();
    }
}
