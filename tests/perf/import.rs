//! Compares `chickadee import` with `redis-cli --pipe`: `cargo bench --bench import [-- KEYS…]`.
//!
//! Both load the same keys into a new cluster of three nodes, one from an RDB file and the other
//! from a file of commands. Their runs alternate, and the median of the rounds is printed. Needs
//! `redis-server` and `redis-cli`, and for ten million keys about 3 GB each of memory and disk.

#![expect(clippy::missing_docs_in_private_items, clippy::print_stdout, reason = "a benchmark")]

mod harness;
#[path = "../support/mod.rs"]
mod support;

use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};

use harness::options::{self, Options};
use support::resp::{Client, Reply};
use support::{Cluster, free_port, now, pause, program_at, wait_for};

const ROUNDS: usize = 3;
const KEYS: [u32; 2] = [1_000_000, 10_000_000];
const SHORT_KEYS: [u32; 1] = [100_000];

/// An expiry in the year 2100.
const EXPIRY: &str = "4102444800000";

/// The data of a run. Every second key has an expiry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shape {
    /// Strings of 32 bytes.
    Strings,
    /// The same, but every fourth key is a hash of eight fields.
    Mixed,
}

/// The same keys in both forms.
struct Inputs {
    keys: u32,
    commands: PathBuf,
    rdb: PathBuf,
}

/// The cost of one run of a tool.
struct Run {
    seconds: f64,
    peak_kib: u32,
}

fn put_command(out: &mut impl Write, args: &[&str]) -> io::Result<()> {
    write!(out, "*{}\r\n", args.len())?;
    args.iter().try_for_each(|arg| write!(out, "${}\r\n{arg}\r\n", arg.len()))
}

fn write_commands(path: &Path, keys: u32, shape: Shape) -> io::Result<()> {
    let mut out = BufWriter::new(File::create(path)?);
    for number in 0..keys {
        let key = format!("key:{number}");
        let scattered = u128::from(number).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835);
        let value = format!("{scattered:032x}");
        if shape == Shape::Mixed && number % 4 == 1 {
            let names = ["a", "b", "c", "d", "e", "f", "g", "h"].into_iter().enumerate();
            let mut args = vec!["HSET", &key];
            args.extend(names.flat_map(|(place, name)| [name, &value[place..place + 16]]));
            put_command(&mut out, &args)?;
            put_command(&mut out, &["PEXPIREAT", &key, EXPIRY])?;
        } else if number % 2 == 1 {
            put_command(&mut out, &["SET", &key, &value, "PXAT", EXPIRY])?;
        } else {
            put_command(&mut out, &["SET", &key, &value])?;
        }
    }
    out.flush()
}

fn pipe(commands: &Path, port: u16) -> io::Result<Command> {
    let mut pipe = Command::new("redis-cli");
    pipe.args(["-p", &port.to_string(), "--pipe"]).stdin(File::open(commands)?);
    Ok(pipe)
}

impl Inputs {
    /// Writes the commands, and has a Redis server turn them into an RDB file.
    fn create(folder: &Path, keys: u32, shape: Shape) -> io::Result<Self> {
        let commands = folder.join("commands");
        write_commands(&commands, keys, shape)?;
        let address = SocketAddr::from(([127, 0, 0, 1], free_port()));
        let port = address.port().to_string();
        let mut load = pipe(&commands, address.port())?;
        let mut redis = Command::new("redis-server");
        redis.args(["--port", &port, "--bind", "127.0.0.1", "--save", ""]);
        let mut redis = redis.current_dir(folder).stdout(Stdio::null()).spawn()?;
        wait_for("Redis listens", || TcpStream::connect(address).ok());
        let loaded = load.output()?;
        Command::new("redis-cli").args(["-p", &port, "SHUTDOWN", "SAVE"]).output()?;
        assert!(redis.wait()?.success() && loaded.status.success(), "{loaded:?}");
        Ok(Self { keys, commands, rdb: folder.join("dump.rdb") })
    }

    fn empty_cluster(&self, program: &Path) -> Cluster {
        let limit = format!("memory.limit={}MiB", (self.keys / 4000).max(256));
        Cluster::started_from(program, 3, &[&limit])
    }

    fn run_pipe(&self, program: &Path) -> io::Result<Run> {
        let cluster = self.empty_cluster(program);
        self.measure(
            &mut pipe(&self.commands, cluster.nodes[0].address("client").port())?,
            &cluster,
        )
    }

    fn run_import(&self, program: &Path) -> io::Result<Run> {
        let cluster = self.empty_cluster(program);
        let mut import = program_at(program);
        import.arg("import").arg(&self.rdb).arg("--socket").arg(cluster.nodes[0].socket());
        self.measure(&mut import, &cluster)
    }

    fn measure(&self, tool: &mut Command, cluster: &Cluster) -> io::Result<Run> {
        let started_at = now();
        let mut process = tool.stdout(Stdio::null()).spawn()?;
        let mut peak_kib = 0;
        while process.try_wait()?.is_none() {
            peak_kib = peak_kib_of(process.id()).unwrap_or(peak_kib);
            pause();
        }
        let seconds = now().duration_since(started_at).as_secs_f64();
        assert!(process.wait()?.success(), "{tool:?} failed");
        let mut client = Client::connect(cluster.nodes[0].address("client"));
        assert_eq!(client.run(&["DBSIZE"]), Reply::Int(self.keys.into()));
        Ok(Run { seconds, peak_kib })
    }
}

/// Returns the most resident memory that a running process has had.
fn peak_kib_of(pid: u32) -> Option<u32> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?;
    line.split_whitespace().next()?.parse().ok()
}

fn median_seconds(runs: &mut [Run]) -> f64 {
    runs.sort_by(|first, second| first.seconds.total_cmp(&second.seconds));
    runs[runs.len() / 2].seconds
}

fn compare(sizes: Vec<u32>, options: &Options) -> io::Result<()> {
    println!("| keys | file | `redis-cli --pipe` | `import` | peak memory of `import` |");
    println!("|---|---|---|---|---|");
    for keys in sizes {
        for (shape, label) in [(Shape::Strings, "strings"), (Shape::Mixed, "mixed")] {
            let folder = tempfile::tempdir()?;
            let inputs = Inputs::create(folder.path(), keys, shape)?;
            let mut pipes = Vec::new();
            let mut imports = Vec::new();
            for _ in 0..ROUNDS {
                pipes.push(inputs.run_pipe(&options.program)?);
                imports.push(inputs.run_import(&options.program)?);
            }
            println!(
                "| {keys}, {label} | {} MB | {:.1} s | {:.1} s | {} MiB |",
                fs::metadata(&inputs.rdb)?.len() / 1_000_000,
                median_seconds(&mut pipes),
                median_seconds(&mut imports),
                imports.iter().map(|run| run.peak_kib).max().unwrap_or(0) / 1024,
            );
        }
    }
    Ok(())
}

fn main() -> ExitCode {
    options::run("import [-- KEYS…]", |options| {
        let sizes = options.numbers(if options.is_short { &SHORT_KEYS } else { &KEYS })?;
        compare(sizes, options).map_err(|error| error.to_string())
    })
}
