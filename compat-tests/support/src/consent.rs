//! Asks the user at a terminal before anything is installed.

use std::fs::File;
use std::io::{self, BufRead, IsTerminal as _, Write};

/// Whether `what` may be installed. Without a terminal, or with the variable `CI`, nobody can be asked, and
/// it may.
pub fn to_install(what: &str) -> bool {
    if !io::stdin().is_terminal() || std::env::var_os("CI").is_some_and(|value| !value.is_empty()) {
        return true;
    }
    // Both outputs may go to a file, where nobody would see the question.
    match File::options().write(true).open("/dev/tty") {
        Ok(mut terminal) => ask(what, &mut terminal, &mut io::stdin().lock()),
        Err(_) => ask(what, &mut io::stderr(), &mut io::stdin().lock()),
    }
}

fn ask(what: &str, screen: &mut dyn Write, keyboard: &mut dyn BufRead) -> bool {
    let mut answer = String::new();
    let asked = write!(screen, "Install {what}? [y/N] ").and_then(|()| keyboard.read_line(&mut answer));
    asked.is_ok() && ["y", "yes"].contains(&answer.trim().to_lowercase().as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_yes_allows_it() {
        for (typed, is_allowed) in
            [("y\n", true), (" Yes\n", true), ("\n", false), ("no\n", false), ("", false)]
        {
            let mut screen = Vec::new();
            assert_eq!(ask("cmake", &mut screen, &mut typed.as_bytes()), is_allowed, "{typed:?}");
            assert_eq!(screen, b"Install cmake? [y/N] ");
        }
    }
}
