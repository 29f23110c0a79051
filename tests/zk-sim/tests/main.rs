//! All integration tests. They are one program, so the dependencies are linked only once.

mod elections;
mod failovers;
mod planted;
mod targeted_faults;
mod worlds;
