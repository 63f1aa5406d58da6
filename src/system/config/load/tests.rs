//! Tests of loading: the precedence of sources, error messages, and constraints between settings.

use std::collections::{BTreeMap, BTreeSet};

use super::*;
use crate::config::describe;

fn machine() -> Machine {
    Machine {
        host_name: "host-1".to_owned(),
        total_memory: ByteSize(1 << 30),
        data_dir: PathBuf::from("/data"),
        runtime_dir: None,
        credentials: BTreeMap::new(),
    }
}

fn load_all(file: &str, variables: &[(&str, &str)], flags: &[Flag]) -> Result<Loaded, String> {
    load_on(&machine(), file, variables, flags)
}

fn load_on(
    machine: &Machine,
    file: &str,
    variables: &[(&str, &str)],
    flags: &[Flag],
) -> Result<Loaded, String> {
    let environment: BTreeMap<String, String> =
        variables.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
    load(&Sources {
        file: Some(FileText { path: "a.toml", text: file }),
        environment: &environment,
        flags,
        form: false,
        machine,
    })
    .map_err(|error| error.to_string())
}

fn file(text: &str) -> Result<Loaded, String> {
    load_all(text, &[], &[])
}

fn shown_of(loaded: &Loaded) -> String {
    describe::Shown { loaded, origins: false }.to_string()
}

fn flag(key: &str, value: &str) -> Flag {
    Flag { key: key.to_owned(), values: vec![value.to_owned()], written: format!("--set {key}") }
}

#[test]
fn the_defaults_are_valid_and_come_back_as_they_are() {
    let loaded = file("").unwrap();
    assert_eq!(loaded.config.node.name.as_str(), "host-1");
    assert_eq!(loaded.config.admin.socket, PathBuf::from("/data/admin.sock"));
    assert_eq!(loaded.config.memory.limit, ByteSize((1 << 30) * 60 / 100));
    for row in SETTINGS.iter().filter(|row| !row.default.contains('%')) {
        let shown = row.show(&loaded.config);
        assert!(row.default.is_empty() || shown == row.default, "{}: {shown}", row.key);
    }
    let shown = shown_of(&loaded);
    let again = file(&shown).unwrap();
    assert_eq!(shown_of(&again), shown);
}

#[test]
fn every_row_is_complete_and_its_names_are_unique() {
    let mut names = BTreeSet::new();
    for row in SETTINGS {
        assert!(row.doc.ends_with('.') || row.doc.contains(", such as"), "{}", row.key);
        assert!(row.default.is_empty() != row.fallback.is_empty(), "{}", row.key);
        assert!(names.insert(row.variable()) && names.insert(row.long_flag()), "{}", row.key);
        assert!(row.flag.is_none_or(|flag| names.insert(flag.to_owned())), "{}", row.key);
        let is_documented =
            |name| row.more.contains(&format!("the file `{name}` in `$CREDENTIALS_DIREC"));
        assert!(row.credential.is_none_or(is_documented), "{}", row.key);
    }
}

#[test]
fn later_sources_win_and_are_remembered() {
    let text = "[cluster]\nreplicas = 3\nacks = \"all\"\n[node]\nweight = \"2\"\n";
    let variables = [("CHICKADEE_CLUSTER_ACKS", "one"), ("OTHER", "x")];
    let loaded = load_all(text, &variables, &[flag("cluster.replicas", "4")]).unwrap();
    assert_eq!(loaded.config.cluster.replicas, 4);
    assert_eq!(loaded.config.cluster.acks, Acks::One);
    assert_eq!(loaded.config.node.weight.get(), 2);
    assert_eq!(loaded.origin("cluster.replicas").to_string(), "flag --set cluster.replicas");
    assert_eq!(
        loaded.origin("cluster.acks").to_string(),
        "environment variable CHICKADEE_CLUSTER_ACKS"
    );
    assert_eq!(loaded.origin("node.weight").to_string(), "a.toml:5:10");
    assert_eq!(loaded.origin("node.zone"), Origin::Default);
}

#[test]
fn listeners_and_seeds_take_one_or_a_list() {
    let one = file("client.listen = \"127.0.0.1:1\"").unwrap();
    assert_eq!(one.config.client.listen.len(), 1);
    let two = file("client.listen = [\"127.0.0.1:1\", \"[::1]:1\"]").unwrap();
    assert_eq!(two.config.client.listen.len(), 2);
    let seeds = load_all("", &[("CHICKADEE_CLUSTER_JOIN", "a,b:9")], &[]).unwrap();
    assert_eq!(seeds.config.cluster.join, ["a:7401", "b:9"]);
    assert!(file("admin.listen = []").unwrap().config.admin.listen.is_empty());
}

#[test]
fn an_unknown_name_is_located_and_the_nearest_is_suggested() {
    let wrong = |text| file(text).unwrap_err();
    let message = wrong("[memory]\nlimt = 3\n");
    assert_eq!(
        message,
        "a.toml:2:1: unknown setting \"memory.limt\"; did you mean \"memory.limit\"?"
    );
    assert_eq!(
        wrong("[memroy]\n"),
        "a.toml:1:2: unknown setting \"memroy\"; did you mean \"memory\"?"
    );
    assert!(wrong("replicas = 3").contains("did you mean \"cluster.replicas\"?"));
    assert!(wrong("[zzz]\n").ends_with("unknown setting \"zzz\""));
    let message = load_all("", &[("CHICKADEE_NODE_NAMES", "x")], &[]).unwrap_err();
    assert!(message.contains("did you mean \"CHICKADEE_NODE_NAME\"?"), "{message}");
    let message = load_all("", &[], &[flag("gossip.lisen", "x")]).unwrap_err();
    assert!(message.contains("did you mean \"gossip.listen\"?"), "{message}");
    assert!(load_all("", &[(PASSWORD_VARIABLE, "x")], &[]).is_ok());
}

/// A Kubernetes service named `chickadee` must not keep the nodes in its namespace from starting.
#[test]
fn kubernetes_service_variables_are_ignored_and_typos_are_not() {
    let service = [
        ("CHICKADEE_NODE_PORT", "udp://10.96.0.8:7400"),
        ("CHICKADEE_NODE_PORT_7400_UDP", "udp://10.96.0.8:7400"),
        ("CHICKADEE_PORT", "tcp://10.96.0.7:6379"),
        ("CHICKADEE_PORT_6379_TCP", "tcp://10.96.0.7:6379"),
        ("CHICKADEE_PORT_6379_TCP_ADDR", "10.96.0.7"),
        ("CHICKADEE_PORT_6379_TCP_PORT", "6379"),
        ("CHICKADEE_PORT_6379_TCP_PROTO", "tcp"),
        ("CHICKADEE_SERVICE_HOST", "10.96.0.7"),
        ("CHICKADEE_SERVICE_PORT", "6379"),
        ("CHICKADEE_SERVICE_PORT_CLIENT_TLS", "6380"),
    ];
    let also = [("CHICKADEE_NODE_NAME", "n7"), ("REDIS_PORT", "tcp://10.96.0.9:6379")];
    let loaded = load_all("", &[&service[..], &also[..]].concat(), &[]).unwrap();
    assert_eq!(loaded.config.node.name.as_str(), "n7");
    let own = |(name, text): &(&str, &str)| ((*name).to_owned(), (*text).to_owned());
    let environment = service.iter().chain(&also).map(own).collect();
    assert_eq!(service_variables(&environment), service.map(|(name, _)| name));
    for (name, text) in [
        ("CHICKADEE_PORT", "6379"),
        ("CHICKADEE_CLIENT_PORT", "6379"),
        ("CHICKADEE_SERVICE_NAME", "x"),
        ("CHICKADEE_PORT_CLIENT_TCP", "6379"),
    ] {
        assert!(load_all("", &[(name, text)], &[]).is_err(), "{name}");
    }
    for row in SETTINGS {
        assert!(!is_service_variable(&row.variable(), "tcp://x:1"), "{}", row.key);
    }
}

#[test]
fn a_wrong_value_is_located_and_explained() {
    for (text, part) in [
        ("[cluster]\nreplicas = 9", "a.toml:2:12: cluster.replicas: 9 is out of range: 1 to 8"),
        ("[cluster]\nacks = \"most\"", "\"most\" is none of one, quorum, all"),
        ("[client]\nlisten = \"6379\"", "not an address and port: \"6379\""),
        ("[client]\nop_timeout = \"2 parsecs\"", "not a span of time"),
        ("[node]\nname = \"a b\"", "letters, digits"),
        ("[node]\nweight = [1, 2]", "takes one value, not a list"),
        ("[node]\nweight = { a = 1 }", "takes a text, a number"),
        ("[cluster]\nreplicas = \"\"", "must not be empty"),
        ("[log]\nlevel = \"a=b=c\"", "log.level: not a filter"),
        ("[cluster\n", "a.toml:1:"),
    ] {
        let message = file(text).unwrap_err();
        assert!(message.contains(part), "{text}: {message}");
    }
}

#[test]
fn shown_settings_load_unchanged() {
    let large = "memory.limit = \"6TiB\"";
    let odd = r#"node.data_dir = "literal(/a\u000e \"b\" \\ 'c')""#;
    for text in ["admin.listen = []", large, odd] {
        let loaded = file(text).unwrap();
        let shown = shown_of(&loaded);
        let again = file(&shown).unwrap_or_else(|error| panic!("{error}: {shown}"));
        assert_eq!(format!("{:?}", again.config), format!("{:?}", loaded.config));
    }
}

#[test]
fn a_listener_beyond_loopback_needs_a_secret_or_password() {
    let message = file("gossip.listen = \"0.0.0.0:7400\"").unwrap_err();
    assert!(message.contains("chickadee keygen --out FILE"), "{message}");
    assert!(message.starts_with("a.toml:1:17: gossip.listen = 0.0.0.0:7400"), "{message}");
    let secret = "security.secret_file = \"s\"\n";
    assert!(file(&format!("{secret}gossip.listen = \"10.0.0.1:7400\"")).is_ok());
    assert!(file("peer.listen = \"[::]:7401\"").is_err());
    assert!(file("client.listen = \"0.0.0.0:1\"").unwrap_err().contains("password_file"));
    assert!(file("client.cluster_listen = \"0.0.0.0:1\"").is_err());
    assert!(file("client.listen = \"0.0.0.0:1\"\nclient.password_file = \"p\"").is_ok());
    assert!(file("client.listen = \"0.0.0.0:1\"\nclient.danger_allow_anonymous = true").is_ok());
    assert!(file("client.listen = \"[::ffff:127.0.0.1]:1\"").is_ok());
}

#[test]
fn a_credential_is_used_if_nothing_is_set() {
    let mut machine = machine();
    machine.credentials.insert("secret", PathBuf::from("/run/c/secret"));
    let open = "gossip.listen = \"10.0.0.1:7400\"\n";
    let loaded = load_on(&machine, open, &[], &[]).unwrap();
    assert_eq!(loaded.config.security.secret_file, Some(PathBuf::from("/run/c/secret")));
    assert_eq!(loaded.origin("security.secret_file").to_string(), "credential secret");
    assert_eq!(loaded.config.client.password_file, None);
    machine.credentials.insert("password", PathBuf::from("/run/c/password"));
    let loaded = load_on(&machine, "client.listen = \"0.0.0.0:1\"", &[], &[]).unwrap();
    assert_eq!(loaded.config.client.password_file, Some(PathBuf::from("/run/c/password")));
    let set = load_on(&machine, "security.secret_file = \"s\"", &[], &[]).unwrap();
    assert_eq!(set.config.security.secret_file, Some(PathBuf::from("s")));
    let set = load_on(&machine, "", &[], &[flag("client.password_file", "p")]).unwrap();
    assert_eq!(set.config.client.password_file, Some(PathBuf::from("p")));
    let none = load_on(&machine, "client.password_file = \"\"", &[], &[]).unwrap();
    assert_eq!(none.config.client.password_file, None, "an empty value beats the credential");
}

#[test]
fn settings_that_do_not_go_together_are_refused() {
    for text in [
        "client.op_timeout = \"100ms\"",
        "client.output_buffer_limit = \"1MiB\"",
        "cluster.ring_grace = \"2h\"",
        "client.listen = []",
        "peer.listen = \"127.0.0.1:7400\"",
    ] {
        assert!(file(text).is_err(), "{text}");
    }
}

#[test]
fn a_reload_applies_reloadable_settings_unless_they_conflict() {
    let before = file("[client]\nlisten = \"0.0.0.0:1\"\npassword_file = \"/p\"\n").unwrap().config;
    let again = |text: &str| before.reloaded(&file(text).unwrap());
    let both = "[client]\nlisten = \"0.0.0.0:1\"\npassword_file = \"/q\"\nmax_clients = 9\n\
                [node]\nweight = 2\n";
    let (config, reloaded) = again(both).unwrap();
    assert_eq!(reloaded.changed, ["client.password_file", "client.max_clients"]);
    assert_eq!(reloaded.waiting, ["node.weight"]);
    assert_eq!((config.client.max_clients, config.node.weight.get()), (9, 1));
    assert_eq!(config.client.password_file, Some(PathBuf::from("/q")));

    // The new file is valid, but a reload would remove the password while the old listener, which
    // changes only at a restart, still accepts other hosts.
    let open = again("[client]\nlisten = \"127.0.0.1:1\"\n").unwrap_err().to_string();
    assert!(open.contains("client.password_file"), "{open}");
    let narrow = "[client]\nlisten = \"0.0.0.0:1\"\npassword_file = \"/p\"\n\
                  output_buffer_limit = \"1MiB\"\nmax_value_size = \"1MiB\"\n";
    let narrow = again(narrow).unwrap_err().to_string();
    assert!(narrow.contains("client.max_value_size (64MiB)"), "{narrow}");
}

#[test]
fn the_example_is_a_valid_file_even_with_its_defaults_put_in() {
    assert!(file(&describe::Example.to_string()).is_ok());
    let live: String = describe::Example
        .to_string()
        .lines()
        .filter(|line| !line.contains("default:"))
        .map(|line| match line.strip_prefix('#') {
            Some(rest) if !rest.starts_with(' ') => format!("{rest}\n"),
            _ => format!("{line}\n"),
        })
        .collect();
    let loaded = file(&live).unwrap();
    assert!(loaded.origins.len() > 20, "{live}");
}

#[test]
fn a_tilde_is_the_home_folder() {
    let folder = |path: &str, variables: &[(&str, &str)]| {
        let loaded = load_all(&format!("node.data_dir = {path:?}"), variables, &[])?;
        Ok::<_, String>(loaded.config.node.data_dir.display().to_string())
    };
    for (typed, meant) in
        [("~/a", "/home/ada/a"), ("~", "/home/ada"), ("./~a", "./~a"), ("a/~", "a/~")]
    {
        assert_eq!(folder(typed, &[("HOME", "/home/ada")]).unwrap(), meant);
    }
    assert!(folder("~/a", &[]).unwrap_err().contains("a.toml:1:17: node.data_dir: \"~/a\" begins"));
}

#[test]
fn a_file_of_redis_is_recognized() {
    let error = |file| load_all(file, &[], &[]).err().unwrap();
    for file in ["# Cache\nbind 127.0.0.1 -::1\n", "hz 10\nMAXMEMORY\t2gb", "requirepass hunter2="]
    {
        assert!(error(file).contains("migrating.md") && !error(file).contains("hunter2"), "{file}");
    }
    for file in ["[memory]\nlimit 2GiB", "port = 1\n["] {
        assert!(!error(file).contains("redis.conf"), "{file}");
    }
}

/// Loads a value from a variable, a flag and a string of the file.
fn from_each_source(key: &str, text: &str) -> [Result<Loaded, String>; 3] {
    [
        load_all("", &[(&find(key).unwrap().variable(), text)], &[]),
        load_all("", &[], &[flag(key, text)]),
        file(&format!("{key} = {}", toml::Value::from(text))),
    ]
}

fn protected(loaded: &Loaded) -> Vec<String> {
    spelling::exact_prefixes(&loaded.config.memory.protect)
}

#[test]
fn a_list_is_understood_in_both_forms_from_every_source() {
    for text in
        ["a:,b:", " a: , b:,\r", r#"["a:", "b:"]"#, "['a:',\n'b:',] # ours\r", r#"["a:,b:"]"#]
    {
        for loaded in from_each_source("memory.protect", text) {
            assert_eq!(protected(&loaded.unwrap()), ["a:", "b:"], "{text}");
        }
    }
    for (key, text, shown) in [
        ("memory.protect", "[]", ""),
        ("memory.protect", r"{user:,{jobs}:,App\Models\,a#b", r"{user:,{jobs}:,App\Models\,a#b"),
        ("cluster.join", r#"["a", "[::1]:5"]"#, "a:7401,[::1]:5"),
        ("admin.listen", r#"["127.0.0.1:1", "[::1]:2"]"#, "127.0.0.1:1,[::1]:2"),
        ("admin.hosts", "['a.example']", "a.example"),
    ] {
        for loaded in from_each_source(key, text) {
            assert_eq!(find(key).unwrap().show(&loaded.unwrap().config), shown);
        }
    }
    let flags = ["a:", "b:"].map(|text| flag("memory.protect", text));
    assert_eq!(protected(&load_all("memory.protect = 'c:'", &[], &flags).unwrap()), ["a:", "b:"]);
}

#[test]
fn a_value_that_was_probably_meant_otherwise_is_refused_with_its_cause() {
    let prefixes = [
        ("a: b:", "commas"),
        ("a b", "commas"),
        ("a:;b:", "commas"),
        ("a:\tb:", "commas"),
        (r#"["a: b:"]"#, "commas"),
        ("a:\nb:", "several lines"),
        ("a:,b:  # never evict", "comment"),
        (r#""a:,b:""#, "quotes"),
        ("'a:','b:'", "quotes"),
        ("“a:”", "quotes"),
        ("[a:, b:]", "list"),
        ("{a:,b:}", "list"),
        ("a:*", "pattern"),
        ("a:*:b", "pattern"),
        ("^a:", "pattern"),
        ("a:,,b:", "empty"),
        (r#"[""]"#, "empty"),
        ("${APP}:", "variable"),
        ("\u{feff}a:", "invisible"),
        ("true", "switch"),
        ("literal(a", "not closed"),
    ];
    let paths = [
        (r#""/data""#, "quotes"),
        ("/data # ours", "comment"),
        ("$HOME/data", "variable"),
        ("%S/data", "specifier"),
        ("~ada/data", "home folder"),
        (r#"["/data"]"#, "list"),
        ("unix:///run/a.sock", "URL"),
        ("/data/*", "pattern"),
        ("/da\rta", "carriage return"),
    ];
    let lists = [("'a'", "quotes"), ("a # ours", "comment"), ("${SEEDS}", "variable")];
    for row in SETTINGS {
        let cases: &[_] = match row.kind {
            Kind::Prefixes => &prefixes,
            Kind::Path => &paths,
            Kind::Filter => &[("info chickadee=debug", "commas")],
            kind if kind.is_list() => &lists,
            _ => &[],
        };
        for (text, cause) in cases {
            for error in from_each_source(row.key, text).map(|it| it.expect_err(text)) {
                assert!(error.contains(row.key) && error.contains(cause), "{error}");
            }
        }
    }
}

#[test]
fn an_unusual_prefix_or_path_can_be_written_and_is_shown_so_that_it_loads_again() {
    let text = "literal(a, b*), literal( c),literal(d:),literal(literal(e))";
    let listed = file("memory.protect = ['my app:']\nnode.data_dir = 'literal(/a #1)'").unwrap();
    assert_eq!(protected(&listed), ["my app:"]);
    assert_eq!(listed.config.node.data_dir, PathBuf::from("/a #1"));
    let mut all = from_each_source("memory.protect", text).map(Result::unwrap).to_vec();
    assert!(all.iter().all(|it| protected(it) == ["a, b*", " c", "d:", "literal(e)"]));
    all.push(listed);
    for loaded in all {
        assert_eq!(loaded.config.warnings().next(), None);
        assert_eq!(shown_of(&file(&shown_of(&loaded)).unwrap()), shown_of(&loaded));
    }
}

#[test]
fn a_program_cannot_protect_a_pattern_either() {
    let mut config = file("").unwrap().config;
    config.memory.protect = vec!["session:*".to_owned()];
    assert!(config.validate().is_err_and(|it| it.to_string().starts_with("memory.protect")));
}
