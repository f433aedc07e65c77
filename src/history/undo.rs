//! The writes that bring a subtree back to an earlier state.
