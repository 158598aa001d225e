//! Keeps the proxy settings of the machine that runs the tests away from the product.

use std::process::Command;

/// Removes the inherited proxy variables from a command. Those that the test has set remain.
pub fn without_inherited(command: &mut Command) -> &mut Command {
    for name in ["http_proxy", "https_proxy", "no_proxy", "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY"] {
        if !command.get_envs().any(|(set, _)| set == name) {
            command.env_remove(name);
        }
    }
    command
}
