//! Black-box tests of the engine's rules: events go in, effects come out.

mod calls;
mod commits;
mod crashes;
mod cuts;
mod damage;
mod detours;
mod leadership;
mod levels;
mod outside;
mod retention;
mod stopping;
mod takeover;
mod three;
mod transfers;
mod unreachable_packs;
mod world;
