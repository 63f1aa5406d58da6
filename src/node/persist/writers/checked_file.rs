//! The layout of the small files that belong to one cluster.
//!
//! ```text
//! marker (8) │ the cluster's name and the contents, in postcard │ XXH3 of all that (8)
//! ```

use chickadee_base::log;
use chickadee_base::types::ClusterName;
use serde::Serialize;
use serde::de::DeserializeOwned;
use xxhash_rust::xxh3::xxh3_64;

use crate::NodeState;
use crate::persist::{Storage, StorageError, aside};

/// A kind of file.
pub(crate) struct CheckedFile {
    /// The file's name in the node's storage.
    pub(crate) name: &'static str,
    /// The first bytes of the file. The last of them is the version of the format.
    pub(crate) marker: &'static [u8; 8],
}

impl CheckedFile {
    /// Returns the contents, or the default if there is no file. One that cannot be used is set
    /// aside.
    pub(crate) fn read<T: DeserializeOwned + Default>(
        &self,
        storage: &dyn Storage,
        cluster: &ClusterName,
    ) -> Result<T, StorageError> {
        let Some(bytes) = storage.read(self.name)? else { return Ok(T::default()) };
        if let Some(contents) = self.decode(&bytes, cluster) {
            return Ok(contents);
        }
        let file = aside::set_aside(storage, self.name)?;
        log::warn!(file, "file is damaged or of another cluster, and set aside");
        Ok(T::default())
    }

    /// Like [`Self::read`], but leaves a file that cannot be used in place.
    pub(crate) fn peek<T: DeserializeOwned + Default>(
        &self,
        storage: &dyn Storage,
        cluster: &ClusterName,
    ) -> Result<T, StorageError> {
        let bytes = storage.read(self.name)?;
        Ok(bytes.and_then(|bytes| self.decode(&bytes, cluster)).unwrap_or_default())
    }

    pub(crate) fn encode(&self, contents: &impl Serialize, cluster: &ClusterName) -> Vec<u8> {
        let bytes = postcard::to_extend(&(cluster.as_str(), contents), self.marker.to_vec());
        let mut bytes = bytes.expect("plain fields can be encoded");
        bytes.extend(xxh3_64(&bytes).to_le_bytes());
        bytes
    }

    pub(crate) fn decode<T: DeserializeOwned>(
        &self,
        bytes: &[u8],
        cluster: &ClusterName,
    ) -> Option<T> {
        let (name, contents) = self.decode_any(bytes)?;
        (name == cluster.as_str()).then_some(contents)
    }

    /// Returns the cluster's name and the contents; `None` if the file is damaged.
    pub(crate) fn decode_any<'b, T: DeserializeOwned>(
        &self,
        bytes: &'b [u8],
    ) -> Option<(&'b str, T)> {
        let (checked, hash) = bytes.split_last_chunk()?;
        let is_intact = xxh3_64(checked).to_le_bytes() == *hash;
        postcard::from_bytes(checked.strip_prefix(self.marker).filter(|_| is_intact)?).ok()
    }
}

impl NodeState {
    /// Waits until the data folder may be changed. If it was on hold, calls `read`, which sets a
    /// file aside that the start could not use.
    pub(crate) async fn check_after_hold<T: 'static>(
        &self,
        read: fn(&dyn Storage, &ClusterName) -> Result<T, StorageError>,
    ) {
        if !self.node_file.is_on_hold() {
            return;
        }
        self.node_file.hold_ended().await;
        let cluster = self.config.cluster.name.clone();
        if let Err(error) = self.files.run(move |it| read(it, &cluster).map(drop)).await {
            log::warn!(%error, "file could not be checked");
        }
    }
}
