//! Hrana.
