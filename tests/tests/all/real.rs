//! Tests with real processes on this machine. They cover what the simulator cannot show: sockets, signals,
//! files, and exit codes.
//!
//! The time limits are generous, because they only detect tests that hang. `./run bench` measures durations.

mod applications;
mod bad_requests;
mod bad_starts;
mod bank;
mod clock;
mod command_line;
mod copying;
mod damage;
mod demo;
mod deployments;
mod dev;
mod draining;
mod durable;
mod failing;
mod files;
mod forming;
mod full_disk;
mod histories;
mod leaving;
mod noise;
mod objects;
mod outages;
mod output;
mod private;
mod refusals;
mod releases;
mod rolling;
mod signals;
mod tickets;
