//! The threads that call the application's callbacks, in the required order.

mod callback_thread;
mod execution_thread;
mod on_loop;
mod state_copy;

pub(crate) use callback_thread::{CallbackTask, CallbackTasks, CallbackThread, Reload, ThreadGroups};
pub(crate) use execution_thread::ExecutionThread;
pub(crate) use on_loop::execute_on_loop;
