//! `manuals`: generates the man pages and shell completions that the packages install.

use std::{fs, io, path::Path};

use anyhow::{Context as _, Result};
use clap::{Command, CommandFactory as _};
use clap_complete::{Generator as _, Shell};

use super::Cli;

/// The name under which the packages install this program.
const PACKAGED_NAME: &str = "flux-cluster";

/// Writes `man/NAME.1`, a page for each subcommand, `bash/NAME`, `zsh/_NAME` and `fish/NAME.fish` below `dir`.
pub(super) fn write(dir: &Path) -> Result<()> {
    for (name, command) in [
        ("registry-node", registry_node::Args::command()),
        ("balancer", balancer::Args::command()),
        ("registryctl", flux::cli::command()),
        (PACKAGED_NAME, Cli::command()),
    ] {
        write_program(dir, name, command.name(name).bin_name(name))
            .with_context(|| format!("cannot write the manual of {name} below {}", dir.display()))?;
    }
    Ok(())
}

fn write_program(dir: &Path, name: &str, mut command: Command) -> io::Result<()> {
    fs::create_dir_all(dir.join("man"))?;
    clap_mangen::generate_to(command.clone(), dir.join("man"))?;
    command.build();
    for (shell, file) in [
        (Shell::Bash, name.to_owned()),
        (Shell::Zsh, format!("_{name}")),
        (Shell::Fish, format!("{name}.fish")),
    ] {
        let (dir, mut script) = (dir.join(shell.to_string()), Vec::new());
        shell.try_generate(&command, &mut script)?;
        // clap_complete spells a hyphen of the program's name in two ways in the Bash script, which then cannot complete
        // the flags of subcommands.
        let mut script = String::from_utf8_lossy(&script).into_owned();
        if shell == Shell::Bash {
            script = script.replace(&name.replace('-', "__subcmd__"), &name.replace('-', "__"));
        }
        fs::create_dir_all(&dir)?;
        fs::write(dir.join(file), script)?;
    }
    Ok(())
}
