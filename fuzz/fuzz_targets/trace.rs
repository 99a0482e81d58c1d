//! Fuzzes `trace`; see `loadtest/load/src/workload/trace/mod.rs`.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| drop(shoal_load::workload::trace::read_timed(data)));
