//! All integration tests. They are one program, so the dependencies are linked only once.

mod elections;
mod planted;
mod targeted_faults;
mod worlds;
