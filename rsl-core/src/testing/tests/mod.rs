//! Each mistake of an application is reported as the clause that it breaks, and a sound application passes.

mod in_memory;
mod on_disk;
mod recipes;
mod time;
mod upgrade;

use std::time::{SystemTime, UNIX_EPOCH};

fn seconds(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).unwrap().as_secs()
}

/// One test for each row. It calls `shaken` with the variant, and expects these words in that result.
macro_rules! shake_tests {
    ($($(#[$attribute:meta])* $name:ident: $variant:ident $(, $words:literal)? => $result:pat,)+) => {$(
        $(#[$attribute])*
        #[tokio::test]
        async fn $name() {
            let result = shaken(Variant::$variant).await;
            assert!(matches!(result, $result), "{result:?}");
            $(assert!(format!("{result:?}").contains($words), "{result:?}");)?
        }
    )+};
}
use shake_tests;
