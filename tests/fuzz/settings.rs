//! Fuzzes the settings: a file and an environment variable.

use std::collections::BTreeMap;
use std::path::PathBuf;

use chickadee::types::ByteSize;
use chickadee_system::config::describe::{Example, Shown};
use chickadee_system::config::load::{ConfigError, FileText, Flag, Loaded, Machine, Sources, load};
use chickadee_system::config::settings::SETTINGS;

/// Checks that accepted settings survive being printed and read again. If the first byte of the
/// input is an index into `SETTINGS`, the line after it is the value of that setting's environment
/// variable. The rest of the input is the file.
pub(crate) fn settings(input: &[u8]) {
    let Some((row, text)) = input.split_first() else { return };
    let Ok(text) = str::from_utf8(text) else { return };
    let mut environment = BTreeMap::new();
    let mut file = text;
    if let Some(row) = SETTINGS.get(usize::from(*row)) {
        let (value, rest) = text.split_once('\n').unwrap_or((text, ""));
        environment.insert(row.variable(), value.to_owned());
        file = rest;
    }
    let loaded = match read(file, &environment) {
        Ok(loaded) => loaded,
        Err(error) => return assert!(!error.to_string().is_empty()),
    };
    let shown = Shown { loaded: &loaded, origins: false }.to_string();
    match read(&shown, &BTreeMap::new()) {
        Ok(again) => assert_eq!(format!("{:?}", again.config), format!("{:?}", loaded.config)),
        Err(error) => panic!("{error}\n{shown}"),
    }
}

fn read(file: &str, environment: &BTreeMap<String, String>) -> Result<Loaded, ConfigError> {
    let machine = Machine {
        host_name: "host-1".to_owned(),
        total_memory: ByteSize(1 << 30),
        data_dir: PathBuf::from("/data"),
        runtime_dir: None,
        credentials: BTreeMap::new(),
    };
    let flags: [Flag; 0] = [];
    load(&Sources {
        file: Some(FileText { path: "f", text: file }),
        environment,
        flags: &flags,
        form: false,
        machine: &machine,
    })
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let file = |text: &str| [&[u8::MAX], text.as_bytes()].concat();
    let live = Example.to_string().replace("\n#", "\n");
    let mut seeds = vec![
        file(&Example.to_string()),
        file(&live),
        file("[client]\nlisten = [\"127.0.0.1:1\", \"[::1]:2\"]\nop_timeout = \"2s\"\n"),
        file("security.secret_file = \"s\"\ngossip.listen = \"10.0.0.1:7400\"\n"),
        file("[memory]\nlimit = \"60%\"\n[log]\nlevel = \"info,chickadee=debug\"\n"),
    ];
    for (number, row) in SETTINGS.iter().enumerate() {
        let number = u8::try_from(number).expect("there are at most 256 settings");
        seeds.push([&[number], row.default.as_bytes()].concat());
    }
    seeds
}
