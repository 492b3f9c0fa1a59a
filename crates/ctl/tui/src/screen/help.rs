//! Key binding help.

use crate::pane::Pane;

/// Full help text. Must fit the minimum terminal width.
pub const TEXT: &str = "
 Tab 1-4    switch pane
 Enter      show tasks (service, node) or logs (task)
 Esc        back
 /          filter rows
 < > i      change sort column, reverse sort order
 e          show or hide terminated tasks

 Services   s scale   r restart   b roll back   l logs
 Nodes      d drain   a activate
 Tasks      l logs    x open a shell

 Changes require confirmation. Press Ctrl-C to exit logs.";

/// Returns the key hints for `pane`.
pub fn key_hints(pane: Pane) -> &'static str {
    match pane {
        Pane::Nodes => "Enter tasks  d drain  a activate  / filter  < > sort  ? help  q quit",
        Pane::Services => {
            "Enter tasks  l logs  s scale  r restart  b roll back  / filter  ? help  q quit"
        }
        Pane::Tasks => "l logs  x shell  e terminated  Esc back  / filter  ? help  q quit",
        Pane::Events => "Tab next pane  / filter  ? help  q quit",
    }
}
