//! Frames, records on the quorum disk, and the core, one part at a time.

mod frames;
mod heuristics;
mod node;
mod plock_frames;
mod plocks;
mod qdisk_records;
mod votes;
