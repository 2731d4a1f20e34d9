//! What goes wrong in a run: machines fail, and operators and services make mistakes.
//!
//! | module | duty |
//! |---|---|
//! | `inject` | what each fault of a plan does |
//! | `loss`, `decay` | lost disks and logs; files that go bad, and saves that hang |
//! | `slips` | an operator's mistakes with one directory |
//! | `belonging` | twins, lists, second sets and forks, which have rules of their own |
//! | `incidents`, `flawed_states` | the mistakes of a service, and their repair |
//! | `releases`, `swaps` | new builds of the service; swaps from the legacy library and back |
//! | `misreport` | a member that reports one wrong value |

pub(crate) mod belonging;
pub(crate) mod decay;
pub(crate) mod flawed_states;
pub(crate) mod incidents;
mod inject;
pub(crate) mod loss;
pub(crate) mod misreport;
pub(crate) mod releases;
pub(crate) mod slips;
mod swaps;
