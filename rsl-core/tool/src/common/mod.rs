//! What all commands share: their input, their output, and the formats that several of them read.

pub mod error;
pub mod host_state;
pub mod log;
pub mod member;
pub mod output;
pub(crate) mod polling;
pub mod random_requests;
pub mod signals;
pub mod text_input;
pub mod tls;
