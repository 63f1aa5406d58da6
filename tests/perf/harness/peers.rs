//! Finds the servers that Chickadee is compared with.
//!
//! A server is recognized by what `--version` prints. File names do not tell: Valkey also installs
//! itself as `redis-server`.

#![expect(clippy::print_stdout, reason = "the results say which servers they lack")]

use std::env;
use std::path::{Path, PathBuf, absolute};
use std::process::Command;

use crate::support::servers::Server;

/// A major release of a server.
struct Release {
    product: &'static str,
    major: &'static str,
    /// The environment variable that names its program.
    variable: &'static str,
    /// The same release among the servers that `.ci/install` installs.
    installed: Server,
    /// A command that installs it.
    install: &'static str,
}

const RELEASES: [Release; 3] = [
    Release {
        product: "Redis",
        major: "7",
        variable: "BENCH_REDIS7",
        installed: Server::Redis7,
        install: "micromamba create -c conda-forge -p ~/redis7 redis-server=7",
    },
    Release {
        product: "Redis",
        major: "8",
        variable: "BENCH_REDIS8",
        installed: Server::Redis8,
        install: "micromamba create -c conda-forge -p ~/redis8 redis-server=8",
    },
    VALKEY,
];

const VALKEY: Release = Release {
    product: "Valkey",
    major: "9",
    variable: "BENCH_VALKEY9",
    installed: Server::Valkey,
    install: "micromamba create -c conda-forge -p ~/valkey9 valkey-server=9",
};

/// An installed server or proxy to compare Chickadee with.
pub(crate) struct Peer {
    /// The product and its version, such as `Valkey 9.1.0`.
    pub(crate) name: String,
    pub(crate) program: PathBuf,
}

impl Release {
    /// Returns the peer if `program` is of this release.
    fn identify(&self, program: &Path) -> Option<Peer> {
        let output = Command::new(program).arg("--version").output().ok()?;
        let text = String::from_utf8_lossy(&output.stdout);
        let version = text.strip_prefix(self.product)?.strip_prefix(" server v=")?;
        let version = version.split(' ').next()?;
        // The path is made absolute, because the server starts in another folder. Symbolic links
        // must not be resolved: Debian's `redis-server` is a link to `redis-check-rdb`, whose
        // behaviour depends on the name that it is called with.
        let program = if program.is_file() { absolute(program).ok()? } else { program.into() };
        (version.split('.').next() == Some(self.major))
            .then(|| Peer { name: format!("{} {version}", self.product), program })
    }

    /// Returns the program that the environment variable names, or an error if that is not of this
    /// release. If the variable is unset, looks in `PATH`, then where `.ci/install` puts the
    /// server.
    fn find(&self) -> Result<Option<Peer>, String> {
        let Self { product, major, variable, .. } = self;
        if let Some(program) = env::var_os(variable).map(PathBuf::from) {
            let wrong = || format!("{variable}: {} is not {product} {major}", program.display());
            return self.identify(&program).map(Some).ok_or_else(wrong);
        }
        let path = env::var_os("PATH").unwrap_or_default();
        let file = format!("{}-server", product.to_lowercase());
        let in_path = env::split_paths(&path).map(|folder| folder.join(&file));
        Ok(in_path.chain(self.installed.find()).find_map(|program| self.identify(&program)))
    }
}

/// Returns the servers that are installed, and prints how to get the others. Fails if there is
/// none.
pub(crate) fn find() -> Result<Vec<Peer>, String> {
    let mut peers = Vec::new();
    for release in &RELEASES {
        let Release { product, major, variable, install, .. } = release;
        match release.find()? {
            Some(peer) => peers.push(peer),
            None => println!(
                "**{product} {major} was not found, and is left out.** Install it with \
                 `{install}`, and set `{variable}` to the path of its server.\n"
            ),
        }
    }
    if peers.is_empty() {
        return Err("there is no server to compare with".to_owned());
    }
    Ok(peers)
}

/// Returns Valkey, or an error that says how to install it.
pub(crate) fn valkey() -> Result<Peer, String> {
    let Release { major, variable, install, .. } = VALKEY;
    VALKEY.find()?.ok_or_else(|| {
        format!(
            "this benchmark needs Valkey {major}: install it with `{install}`, and set \
             `{variable}` to the path of its server"
        )
    })
}

/// Returns twemproxy, or an error that says how to install it.
pub(crate) fn twemproxy() -> Result<Peer, String> {
    let identify = |folder: PathBuf| {
        let program = absolute(folder.join("nutcracker")).ok()?;
        let output = Command::new(&program).arg("--version").output().ok()?;
        let text = String::from_utf8_lossy(&output.stderr);
        let version = text.strip_prefix("This is nutcracker-")?.split_whitespace().next()?;
        Some(Peer { name: format!("twemproxy {version}"), program })
    };
    let path = env::var_os("PATH").unwrap_or_default();
    // Debian installs it outside the `PATH` of an ordinary user.
    env::split_paths(&path).chain(["/usr/sbin".into()]).find_map(identify).ok_or_else(|| {
        "this benchmark needs twemproxy: install it with `apt-get install nutcracker`".to_owned()
    })
}
