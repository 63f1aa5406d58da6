//! Fuzzes the Lua interpreter with scripts that any client could send.

use chickadee_base::resp::{Encoder, Proto, Reply};
use chickadee_command::CommandSpec;
use chickadee_script::{Call, Commands, Stop, run};

const LINES: &str = include_str!("../nodes/oracle/scripts.txt");

/// A mock of the server, which holds the script's remaining work budget. It answers each command
/// that the script calls with an array of that command's arguments.
struct Work(usize);

impl Commands for Work {
    fn charge_work(&mut self, work: usize) -> Result<(), Stop> {
        self.0 = self.0.checked_sub(work).ok_or(Stop::Time)?;
        Ok(())
    }

    fn run(
        &mut self,
        _: &'static CommandSpec,
        args: &[&[u8]],
        to: &mut Encoder<'_>,
    ) -> Result<(), Stop> {
        to.array(args.len());
        args.iter().for_each(|arg| to.bulk(arg));
        Ok(())
    }
}

/// Checks that a script that is not stopped ends with exactly one reply.
pub(crate) fn scripts(text: &[u8]) {
    let (keys, arguments): ([&[u8]; 1], [&[u8]; 2]) = ([b"k"], [b"1", b"x"]);
    let call = Call {
        random_seed: 0,
        text,
        function: text.starts_with(b"#!lua name=").then_some(b"f"),
        keys: &keys,
        arguments: &arguments,
        is_read_only: false,
        rights: None,
        memory: 1 << 20,
    };
    let mut reply = Vec::new();
    let ended = run(&call, &mut Work(100_000), &mut Encoder::new(&mut reply, Proto::Resp3));
    if ended.is_ok() {
        let decoded = Reply::decode(&reply);
        assert!(matches!(decoded, Ok(Some((_, taken))) if taken == reply.len()), "{reply:?}");
    }
}

/// Returns the scripts that `tests/nodes/oracle` compares with Redis, and one function library.
pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let scripts = LINES.lines().filter_map(|line| line.split_once(' '));
    let library = "#!lua name=a\nredis.register_function{function_name='f',callback=function(k) return k end}";
    scripts.map(|(_, script)| script).chain([library]).map(|it| it.as_bytes().to_vec()).collect()
}
