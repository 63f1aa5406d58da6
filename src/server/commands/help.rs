//! The `HELP` subcommand of container commands.

use chickadee_base::resp::Encoder;
use chickadee_command::table;

/// Writes the help of a container command, such as `CLIENT`, from the command table.
pub(crate) fn help(container: &str, reply: &mut Encoder<'_>) {
    let specs = table::lookup(container.as_bytes()).map_or(&[][..], |spec| spec.subcommands);
    reply.array(specs.len().saturating_mul(2).saturating_add(1));
    reply.simple(&format!("{} <subcommand> takes one of these:", container.to_ascii_uppercase()));
    for spec in specs {
        reply.simple(&spec.last_name().to_ascii_uppercase());
        reply.simple(&format!("    {}.", spec.summary));
    }
}
