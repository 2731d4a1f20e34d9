//! `rsl archive` beside sets of processes, and the sets that are restored from it. The members of a
//! `Replicated` are this program too.

#[path = "../fixture/mod.rs"]
mod fixture;

#[cfg(unix)]
mod cases;
#[cfg(unix)]
mod operator;
#[cfg(unix)]
mod scene;
#[cfg(unix)]
mod service;
#[cfg(unix)]
mod story;

fn main() {
    #[cfg(unix)]
    let trials = {
        service::run_if_asked();
        story::trials().into_iter().chain(cases::trials()).chain(operator::trials()).collect()
    };
    #[cfg(not(unix))]
    let trials = Vec::new();
    libtest_mimic::run(&libtest_mimic::Arguments::from_args(), trials).exit();
}
