//! The command line of `rsl`. Each subcommand has a module with its arguments and a `run` that returns the
//! exit code.

use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use rsl_tool::common::{output, signals};
use rsl_tool::tool::{
    admin, archive, check_upgrade, convert, decode, init, inspect, monitor, recover, roll, settings, status,
    verify, vouch, witness,
};

use crate::hosts::replica;
use crate::rehearsal::{conformance, demo, upgrade};
use crate::{bench, help};

/// The operators' toolbox of the Replicated State Library.
#[derive(Debug, Parser)]
#[command(name = "rsl", version = rsl_core::RELEASE, arg_required_else_help = true)]
pub(crate) struct Cli {
    #[command(subcommand)]
    command: Command,
}

/// One variant per subcommand, with the arguments of its module. The text of `--help` is in the modules.
#[derive(Debug, Subcommand)]
enum Command {
    Bench(bench::Args),
    Conformance(conformance::Args),
    Decode(decode::Args),
    Demo(demo::Args),
    Init(init::Args),
    Witness(witness::Args),
    Status(status::Args),
    Monitor(monitor::Args),
    Member(admin::MemberArgs),
    Transfer(admin::TransferArgs),
    Checkpoint(admin::CheckpointArgs),
    Backup(admin::BackupArgs),
    Archive(archive::Args),
    Restore(admin::RestoreArgs),
    Roll(roll::Args),
    FinishUpgrade(admin::FinishUpgradeArgs),
    Check(admin::CheckArgs),
    ChooseState(admin::ChooseStateArgs),
    TakeState(admin::TakeStateArgs),
    ResetTime(admin::ResetTimeArgs),
    Skip(admin::SkipArgs),
    Completions(help::Args),
    Inspect(inspect::Args),
    Verify(verify::Args),
    Replica(Box<replica::Args>),
    /// Run one replica of the legacy model in place of ours: the contract of `rsl replica`, without our own
    /// options.
    ///
    /// It behaves as the specification says of the old library, with its faults; a failed assertion ends the
    /// process with code 1. It stands for an old replica where none is at hand, and is not for services.
    LegacyModel(Box<replica::Args>),
    Settings(settings::Args),
    Upgrade(upgrade::Args),
    CheckUpgrade(check_upgrade::Args),
    GoBack(check_upgrade::go_back::Args),
    Convert(convert::Args),
    Recover(recover::Args),
    Vouch(vouch::Args),
    #[command(hide = true)]
    RawAppend(bench::RawArgs),
}

/// Runs the command that the arguments of this process name.
pub fn main() -> ExitCode {
    signals::end_on_stop();
    let matches = help::grouped(Cli::command()).try_get_matches();
    output::end(match matches.and_then(|matches| Cli::from_arg_matches(&matches)) {
        Ok(cli) => run(cli.command),
        Err(error) => output::print_usage(&error),
    })
}

fn run(command: Command) -> ExitCode {
    match command {
        Command::Bench(args) => args.run(),
        Command::Conformance(args) => args.run(),
        Command::Decode(args) => args.run(),
        Command::Demo(args) => args.run(),
        Command::Init(args) => args.run(),
        Command::Witness(args) => args.run(),
        Command::Status(args) => args.run(),
        Command::Monitor(args) => args.run(),
        Command::Member(args) => args.run(),
        Command::Transfer(args) => args.run(),
        Command::Checkpoint(args) => args.run(),
        Command::Backup(args) => args.run(),
        Command::Archive(args) => args.run(),
        Command::Restore(args) => args.run(),
        Command::Roll(args) => args.run(),
        Command::FinishUpgrade(args) => args.run(),
        Command::Check(args) => args.run(),
        Command::ChooseState(args) => args.run(),
        Command::TakeState(args) => args.run(),
        Command::ResetTime(args) => args.run(),
        Command::Skip(args) => args.run(),
        Command::Completions(args) => args.run(Cli::command()),
        Command::Inspect(args) => args.run(),
        Command::Verify(args) => args.run(),
        Command::Replica(args) => args.run(),
        Command::LegacyModel(args) => args.run_legacy_model(),
        Command::Settings(args) => args.run(),
        Command::Upgrade(args) => args.run(),
        Command::CheckUpgrade(args) => args.run(),
        Command::GoBack(args) => args.run(),
        Command::Convert(args) => args.run(),
        Command::Recover(args) => args.run(),
        Command::Vouch(args) => args.run(),
        Command::RawAppend(args) => args.run(),
    }
}
