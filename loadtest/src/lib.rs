//! The program `shoal-loadtest`: one command line for the load tester (`shoal-load`) and the benchmarks
//! (`shoal-bench`).
//!
//! `cli` lists the commands and their flags; `commands` runs them.
pub mod cli;
pub mod commands;
