//! Guards the interfaces of the last release, and the rules of the source tree.

mod interface;
mod library;
mod links;
mod settings_are_read;
mod tidy;
