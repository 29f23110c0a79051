//! All integration tests. They are one program, so the dependencies are linked only once.

mod elections;
mod failovers;
mod injected;
mod simulations;
mod targeted_faults;
