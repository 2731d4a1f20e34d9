//! The threads that call the application in order.

mod announcing;
mod callback_thread;
mod executor;
mod saving;
mod state_copy;

pub(crate) use announcing::answer_read;
pub(crate) use callback_thread::{CallbackTask, CallbackTasks, CallbackThread, Reload, ThreadGroups};
pub(crate) use executor::{Executor, change_configuration, execute_requests};
#[cfg(test)]
pub(crate) use {announcing::announce, executor::ExecutionDisk};
