//! Tests that each legacy fault named by a HARD clause occurs in the model and not in the engine.

mod restart;
mod running;
