//! What all commands share: their input, their output, and the formats that several of them read.

pub(crate) mod error;
pub mod host_state;
pub(crate) mod member;
pub mod output;
pub mod signals;
pub mod text_input;
pub mod tls;
