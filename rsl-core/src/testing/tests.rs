//! The flaws that a shaken set reports.

use std::io::{self, Read, Write};

use super::*;
use crate::replicated::Codec as _;

#[derive(Clone, Copy, PartialEq)]
enum Fault {
    None,
    Random,
    LosesSum,
    /// The view does not show the count, but later sums depend on it.
    LosesCount,
}

struct Sum(Fault, u64, u64);

impl Application for Sum {
    type Command = u64;
    type Answer = ();

    fn apply(&mut self, more: u64) {
        self.2 += 1;
        self.1 =
            self.1.wrapping_add(if self.0 == Fault::Random { random() } else { more.wrapping_mul(self.2) });
    }

    fn save(&self, into: &mut dyn Write) -> io::Result<()> {
        [(self.1, Fault::LosesSum), (self.2, Fault::LosesCount)]
            .iter()
            .try_for_each(|(number, loss)| if self.0 == *loss { 0 } else { *number }.encode(into))
    }

    fn load(&mut self, from: &mut dyn Read) -> io::Result<()> {
        let mut bytes = [0; 16];
        from.read_exact(&mut bytes)?;
        (self.1, self.2) = (u64::decode(&bytes[..8])?, u64::decode(&bytes[8..])?);
        Ok(())
    }
}

async fn shaken(fault: Fault) -> Result<(), Flaw> {
    TestSet::start(3, move || Sum(fault, 0, 0)).await.shake(1, 8, |number| number, |sum| sum.1).await
}

#[tokio::test]
async fn a_sound_application_passes() {
    assert_eq!(shaken(Fault::None).await, Ok(()));
}

#[tokio::test]
async fn each_flaw_is_named() {
    assert!(matches!(shaken(Fault::Random).await, Err(Flaw::NotDeterministic(_))));
    assert!(
        matches!(shaken(Fault::LosesSum).await, Err(Flaw::LoadDiffers(why)) if why.ends_with("comes back as 0"))
    );
    assert!(
        matches!(shaken(Fault::LosesCount).await, Err(Flaw::LoadDiffers(why)) if why.contains("after a restart"))
    );
}
