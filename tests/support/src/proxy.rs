//! Keeps the proxy settings of the machine that runs the tests away from the product.

use std::process::Command;

/// Removes inherited proxy variables from a command, but keeps any that the test has set.
pub fn without_inherited(command: &mut Command) -> &mut Command {
    for name in ["http_proxy", "https_proxy", "no_proxy", "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY"] {
        if !command.get_envs().any(|(set, _)| set == name) {
            command.env_remove(name);
        }
    }
    command
}
