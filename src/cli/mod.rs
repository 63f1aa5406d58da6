//! The command line. Each invocation runs one *verb* (subcommand); data goes to stdout, and
//! everything else to stderr.
//!
//! A verb returns `Ok` or a [`Failure`], which determines the exit code.
//!
//! | files | purpose |
//! |---|---|
//! | `args`, `output`, `failure` | arguments, output formats and exit codes |
//! | `serve`, `run_node`, `sources`, `logging`, `reload`, `service`, `notify_socket` | running a node |
//! | `dev`, `dev_nodes` | running a throwaway cluster |
//! | `admin_client`, `resp_client` | clients of the admin API and of the client port |
//! | `client_port` | finds a node's client port, verifies the node, and logs in |
//! | `connection` | RESP over TCP or TLS, to a node or to another server |
//! | `answer` | reading a response field by field |
//! | `inspect`, `report`, `wait`, `top`, `usage`, `doctor` | verbs that inspect |
//! | `actions`, `keys`, `data`, `delete_pattern` | verbs that change a node, or use cached data |
//! | `export/` | writes the keys of the cluster to an RDB file |
//! | `import/` | copies a Redis or its file into the cluster |
//! | `copies` | detects that the cluster may have lost keys during an export or an import |
//! | `file_report` | reading the files of a node without starting it |
//! | `unit/` | the user and the variables of the systemd service, for `config check` |
//! | `generate`, `cert`, `pages` | verbs that need no node |

mod actions;
mod admin_client;
mod answer;
mod args;
mod cert;
mod client_port;
mod connection;
mod copies;
mod data;
mod delete_pattern;
mod dev;
mod dev_nodes;
mod doctor;
mod export;
mod failure;
mod file_report;
mod generate;
mod host_address;
mod import;
mod inspect;
mod keys;
mod limits;
mod logging;
mod login;
mod notify_socket;
mod output;
mod pages;
mod progress;
#[cfg(test)]
mod reference;
mod reload;
mod report;
mod resp_client;
mod run_node;
mod secret_change;
mod serve;
mod service;
mod sources;
mod top;
mod unit;
mod usage;
mod wait;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::FromArgMatches;

use crate::cli::admin_client::AdminClient;
use crate::cli::args::{Args, ClusterVerb, Common, KeysVerb, Verb};
use crate::cli::failure::Failure;
use crate::cli::output::Output;

/// Runs the program with these arguments, the program's name first.
pub fn run(arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    let parsed = args::command().try_get_matches_from(arguments);
    let args = match parsed.and_then(|matches| Args::from_arg_matches(&matches)) {
        Ok(args) => args,
        Err(mut error) => {
            args::suggest_setting(&mut error);
            if error.use_stderr() && logging::leads_to_journal() {
                logging::finish(Some(error.to_string().trim_end()));
            } else {
                let _there_is_no_better_place = error.print();
            }
            return ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(failure::USAGE));
        }
    };
    let failure = dispatch(args).err();
    let message = failure.as_ref().and_then(Failure::message);
    logging::finish(message.map(|message| format!("chickadee: {message}")).as_deref());
    failure.map_or(ExitCode::SUCCESS, |failure| ExitCode::from(failure.code()))
}

fn dispatch(args: Args) -> Result<(), Failure> {
    let Args { common, verb } = args;
    let output = Output::new(common.format());
    match verb {
        Verb::Serve(serve) => return serve::serve(&serve),
        Verb::Keygen { out: Some(out), rotate: Some(old), cluster } => {
            return secret_change::write_steps(&old, &out, cluster);
        }
        Verb::Keygen { out, .. } => return generate::keygen(out.as_deref()),
        Verb::Cert { verb } => return cert::cert(&verb, output),
        Verb::Config { verb } => return generate::config(&verb, output),
        Verb::Completions { shell } => return pages::completions(shell),
        Verb::Man { folder } => return pages::man(&folder),
        Verb::Version => return generate::version(output),
        _ => {}
    }
    let runtime = serve::runtime()?;
    let done = runtime.block_on(dispatch_async(verb, &common, output));
    // A thread that is still blocked, such as in a read of stdin, must not delay the exit.
    runtime.shutdown_background();
    done
}

/// Runs a verb that needs a runtime.
async fn dispatch_async(verb: Verb, common: &Common, output: Output) -> Result<(), Failure> {
    match verb {
        Verb::Dev(dev) => dev::dev(dev, output).await,
        Verb::Status { wait, timeout, watch } => match wait {
            Some(goal) => wait::wait(&AdminClient::for_query(common)?, goal, timeout, output).await,
            None => inspect::status(&AdminClient::for_query(common)?, watch, output).await,
        },
        Verb::Top => top::top(&AdminClient::for_query(common)?, output).await,
        Verb::Usage { depth } => {
            usage::usage(&AdminClient::for_query(common)?, depth, output).await
        }
        Verb::Hotkeys { count } => {
            usage::hot_keys(&AdminClient::for_private_query(common).await?, count, output).await
        }
        Verb::Slowlog { count } => {
            usage::slow_log(&AdminClient::for_private_query(common).await?, count, output).await
        }
        Verb::Inspect(verb) => inspect::run(&AdminClient::for_query(common)?, &verb, output).await,
        Verb::Data(data) => data::data(&AdminClient::for_query(common)?, &data, output).await,
        Verb::Export(args) => export::export(&AdminClient::for_query(common)?, &args, output).await,
        Verb::Import(args) => import::import(&AdminClient::for_query(common)?, &args, output).await,
        Verb::Leave { timeout, force, cancel, dry_run } => {
            match AdminClient::for_action(common).await? {
                node if cancel => actions::cancel_leave(&node, output).await,
                node if dry_run => actions::forecast_leave(&node, output).await,
                node => actions::leave(&node, timeout, force, output).await,
            }
        }
        Verb::Doctor(args) => doctor::doctor(&args, common, output).await,
        Verb::Form => actions::form(&AdminClient::for_action(common).await?, output).await,
        Verb::Reload => actions::reload(&AdminClient::for_action(common).await?, output).await,
        Verb::Forget { member } => {
            actions::forget(&AdminClient::for_action(common).await?, &member, output).await
        }
        Verb::Keys { verb: verb @ KeysVerb::List } => {
            keys::keys(&AdminClient::for_private_query(common).await?, &verb, output).await
        }
        Verb::Keys { verb } => {
            keys::keys(&AdminClient::for_action(common).await?, &verb, output).await
        }
        Verb::Cluster { verb } => dispatch_cluster(verb, common, output).await,
        Verb::Serve(_)
        | Verb::Keygen { .. }
        | Verb::Cert { .. }
        | Verb::Config { .. }
        | Verb::Completions { .. }
        | Verb::Man { .. }
        | Verb::Version => Ok(()),
    }
}

async fn dispatch_cluster(
    verb: ClusterVerb,
    common: &Common,
    output: Output,
) -> Result<(), Failure> {
    match verb {
        ClusterVerb::Show => inspect::cluster(&AdminClient::for_query(common)?, output).await,
        ClusterVerb::Set { key, value } => {
            actions::set_fact(&AdminClient::for_action(common).await?, &key, &value, output).await
        }
        ClusterVerb::Merge { id } => {
            actions::merge(&AdminClient::for_action(common).await?, id, output).await
        }
        ClusterVerb::Upgrade => {
            actions::upgrade(&AdminClient::for_action(common).await?, output).await
        }
    }
}
