//! Tests the operator against a real API server: what is accepted and refused, and what the
//! operator creates.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod admission;
mod authority;
mod cert_manager;
mod chart;
mod daemon_sets;
mod deletion;
mod examples;
mod fixture;
mod fronts;
mod https;
mod interventions;
mod kubelet;
mod lifecycle;
mod machines;
mod members;
mod mirrors;
mod misconfiguration;
mod namespaces;
mod operator;
mod pins;
mod plane;
mod plugin;
mod pools;
mod refused;
mod resilience;
mod restores;
mod rollouts;
mod rules;
mod runs;
mod site_schema;
mod volumes;
mod web_sites;
mod zones;
