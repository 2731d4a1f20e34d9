//! Errors from host processes.

use std::io;
use std::process::ExitStatus;

/// A failure to start, reach or understand a host. The message names the replica.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HostError {
    /// The command template cannot be used.
    #[error("host template: {0}")]
    Template(String),
    /// A member is not written as `id@ip:port[:learnport][/hostname]`.
    #[error("member {text}: {why}")]
    Member {
        /// The text that could not be parsed.
        text: String,
        /// What is wrong with it.
        why: String,
    },
    /// The program could not be started.
    #[error("replica {id}: cannot start {program}: {source}")]
    Start {
        /// The replica.
        id: String,
        /// The program.
        program: String,
        /// The underlying error.
        source: io::Error,
    },
    /// The process exited unexpectedly.
    #[error("replica {id} ended with {status}; its last output: {output}")]
    Ended {
        /// The replica.
        id: String,
        /// Its exit status.
        status: ExitStatus,
        /// Its last lines of output.
        output: String,
    },
    /// The host did not print `READY` in time.
    #[error("replica {id} printed no READY within {seconds} s; its last output: {output}")]
    NotReady {
        /// The replica.
        id: String,
        /// The timeout that expired.
        seconds: u64,
        /// Its last lines of output.
        output: String,
    },
    /// The control connection failed or took too long.
    #[error("replica {id}: control connection: {source}")]
    Control {
        /// The replica.
        id: String,
        /// The underlying error.
        source: io::Error,
    },
    /// An answer on the control connection is an error or violates the host contract.
    #[error("replica {id}: answer to `{command}`: {why}")]
    Answer {
        /// The replica.
        id: String,
        /// The first words of the command.
        command: String,
        /// What is wrong with the answer.
        why: String,
    },
    /// No pair of free loopback ports was found.
    #[error("no free loopback ports: {0}")]
    Ports(String),
    /// A file of the process driver cannot be written.
    #[error("{path}: {source}")]
    File {
        /// The file.
        path: String,
        /// The underlying error.
        source: io::Error,
    },
}
