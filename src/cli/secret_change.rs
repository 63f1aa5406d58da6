//! `keygen --rotate`, and the file from which a service gets its secret at the next start.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use chickadee_base::types::ClusterName;
use chickadee_node::SecretSource;
use chickadee_system::config::Config;
use chickadee_system::tls::Secret;

use crate::cli::failure::Failure;
use crate::cli::{file_report, generate, output, sources};

const STEP_FILES: [&str; 3] = ["1-add", "2-use", "3-remove"];

/// The width to which the files are padded. Releases up to 0.5.0 then refuse them as too long,
/// instead of deriving another hash seed from their text.
const WIDTH_MIN: usize = 4096;

/// Writes the files of a change. The folder must be new, so that two changes are never mixed.
pub(super) fn write_steps(
    old: &Path,
    folder: &Path,
    mut clusters: Vec<ClusterName>,
) -> Result<(), Failure> {
    if clusters.is_empty() {
        clusters.push(sources::service_settings(None, &[])?.config.cluster.name);
    }
    let files = file_report::noting_warnings(|| Secret::read(old))
        .and_then(|old| {
            old.rotation_files(&Secret::parse(generate::new_secret().as_bytes())?, &clusters)
        })
        .map_err(|error| Failure::Failed(error.to_string()))?;
    let shown = folder.display();
    let created = DirBuilder::new().mode(0o700).create(folder);
    created
        .map_err(|error| Failure::Failed(format!("cannot create the folder {shown}: {error}")))?;
    for (name, text) in STEP_FILES.iter().zip(files) {
        generate::write_private(&folder.join(name), &format!("{:WIDTH_MIN$}\n", text.trim_end()))?;
    }
    let clusters: Vec<_> = clusters.iter().map(ClusterName::as_str).collect();
    output::note(&format!(
        "wrote {} to {shown}, for the cluster {}; for each file in turn, make it the secret file of \
         every node, restart the nodes one at a time, and run `chickadee status --wait secret`",
        STEP_FILES.join(", "),
        clusters.join(", ")
    ));
    Ok(())
}

/// Returns the file that an operator replaces. A credential is only a copy, which the units make
/// from their configuration folder.
pub(super) fn source_of(config: &Config) -> Option<SecretSource> {
    let path = config.security.secret_file.as_ref()?;
    let folder = |variable| std::env::var_os(variable).map(PathBuf::from);
    let name = folder(sources::CREDENTIALS_VARIABLE).and_then(|it| path.strip_prefix(it).ok());
    Some(match (name, folder(sources::CONFIGURATION_VARIABLE)) {
        (Some(name), Some(originals)) => SecretSource::credential(originals.join(name)),
        _ => SecretSource::file(path.clone()),
    })
}
