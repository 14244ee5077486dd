//! The command line.

use std::path::PathBuf;

use clap::{Parser, Subcommand};
use jepsen_tests::plan::nemesis::Profile;
use jepsen_tests::plan::script::Script;
use jepsen_tests::run::site::{Preset, app, caller};

/// Fault tests for the registry: injects faults into real processes and checks the recorded history.
#[derive(Debug, Parser)]
#[command(
    name = "jepsen",
    version,
    after_help = "Exit codes: 0 all checks passed, 1 a check failed or coverage was too low, 2 invalid arguments."
)]
pub struct Args {
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Start a cluster, run clients and faults against it, and check the history.
    Run(RunArgs),
    /// Run random commands on up to three hosts while parts of them fail, and check what clients and operators see.
    /// Requires root, `ip` (iproute2), /dev/net/tun and `mkfs.ext4`.
    Site(SiteArgs),
    /// The program of the services in `site`.
    #[command(hide = true)]
    App(app::Args),
    /// The program that calls services with the SDK in `site`.
    #[command(hide = true)]
    Caller(caller::Args),
    /// Repeatedly cut the power to the nodes' disks and check that no acknowledged write is lost. Requires root.
    PowerCuts(PowerCutsArgs),
    /// Start a cluster from an earlier build and replace one process at a time with this build, under load. Check that
    /// no request fails and no acknowledged write is lost.
    Upgrade(UpgradeArgs),
    /// Secure an open cluster node by node, and then rotate its CA and tokens, under load. Check that no request fails
    /// and no acknowledged write is lost.
    Secure {
        /// Output directory, which is kept. Default: a temporary directory that is kept only if the run fails.
        #[arg(long)]
        dir: Option<PathBuf>,
    },
    /// Alternate between `run` with each profile and `site --preset proxy`, with consecutive seeds, until the time is
    /// up. Print a summary.
    Soak(SoakArgs),
    /// Repeat the command that recorded a history, in a new directory.
    Replay {
        /// The `history.jsonl` of a run.
        file: PathBuf,
    },
    /// Check a recorded history and its watch transcripts again, and regenerate the HTML report.
    Check {
        /// The `history.jsonl` of a run.
        file: PathBuf,
    },
    /// Print a history as EDN, the input format of Knossos and Elle.
    Edn {
        /// The `history.jsonl` of a run.
        file: PathBuf,
    },
}

#[derive(Debug, clap::Args)]
pub struct RunArgs {
    /// Seed for the workload, the fault schedule and the choice of targets.
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// The set of faults to inject. Network faults require root, `ip` (iproute2) and /dev/net/tun. Disk faults require
    /// root and `mkfs.ext4`.
    #[arg(long, value_enum, default_value_t = Profile::Processes)]
    pub profile: Profile,
    /// Test keys, their watches and locks, in place of instances.
    #[arg(long)]
    pub keys: bool,
    /// Inject one fixed fault in place of a profile's random faults. Requires root.
    #[arg(long, value_enum, conflicts_with_all = ["profile", "time_limit_s", "nodes"])]
    pub script: Option<Script>,
    /// Duration of the fault phase in seconds. 30 covers every fault of `processes`; 60 covers every fault of any
    /// profile.
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..=3_600))]
    pub time_limit_s: u64,
    /// Output directory, which is kept. Default: a temporary directory that is kept only if the run fails.
    #[arg(long)]
    pub dir: Option<PathBuf>,
    /// Number of registry nodes, 1 to 9.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=9))]
    pub nodes: u8,
    /// Use TLS, mutual TLS between nodes, and tokens. Not for the profiles clocks, operations and everything.
    #[arg(long)]
    pub secure: bool,
    /// Maximum number of attempts. A run is repeated only if it was inconclusive: too little traffic, a skipped fault,
    /// or a missed deadline (C1, C2, E2, W12) while the machine stalled for at least 10% of the wait. Inconclusive runs
    /// keep their directories.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=10), conflicts_with = "dir")]
    pub tries: u8,
    /// Pass only if this rule, or one of several (`D1,E5`), is violated. Other violations do not count. Use it with an
    /// injected bug (FLUX_SABOTAGE) to test the checkers.
    #[arg(long, value_name = "RULE", value_delimiter = ',')]
    pub expect_violation: Vec<String>,
    /// Log faults and phases.
    #[arg(long, short)]
    pub verbose: bool,
}

#[derive(Debug, clap::Args)]
pub struct SiteArgs {
    /// Seed for the hosts, the commands and the faults. With --seeds, the first seed.
    #[arg(long, visible_alias = "from", default_value_t = 1)]
    pub seed: u64,
    /// Test one subject, with a fixed site and one fault at a time. Default: the seed chooses everything.
    #[arg(long, value_enum)]
    pub preset: Option<Preset>,
    /// Run this many consecutive seeds. Twenty have a long fault of every kind.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    pub seeds: Option<u16>,
    /// With --seeds, the number of runs at a time.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u8).range(1..=64))]
    pub jobs: u8,
    /// Duration of the faults and commands in seconds. Below 60, no fault lasts long enough to test `doctor`.
    #[arg(long, default_value_t = 120, value_parser = clap::value_parser!(u64).range(10..=3_600))]
    pub time_limit_s: u64,
    /// The `cluster` executable to test, such as that of a release. Default: this build's.
    #[arg(long, value_name = "BINARY")]
    pub cluster: Option<PathBuf>,
    /// Output directory, which is kept. With --seeds, it has a directory for each seed. Default: a temporary directory
    /// that is kept only if the run fails.
    #[arg(long)]
    pub dir: Option<PathBuf>,
    /// Maximum number of attempts. A run is repeated only if it was inconclusive: too little happened, or the machine
    /// stalled for at least 10% of the time of each failure. Inconclusive runs keep their directories.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=10), conflicts_with = "dir")]
    pub tries: u8,
    /// Pass only if this rule, or one of several (`True,Settled`), is violated. Use it with an injected bug
    /// (FLUX_SABOTAGE) to test the checkers.
    #[arg(long, value_name = "RULE", value_delimiter = ',', conflicts_with = "seeds")]
    pub expect_violation: Vec<String>,
    /// Log commands and faults.
    #[arg(long, short, conflicts_with = "seeds")]
    pub verbose: bool,
}

#[derive(Debug, clap::Args)]
pub struct SoakArgs {
    /// Duration in minutes. The last run is allowed to finish.
    #[arg(long, default_value_t = 90, value_parser = clap::value_parser!(u64).range(1..=1_440))]
    pub minutes: u64,
    /// Seed of the first run. Each later run uses the next number.
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Duration of each run's fault phase in seconds.
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(10..=3_600))]
    pub time_limit_s: u64,
    /// Use only `run`, with this profile.
    #[arg(long, value_enum)]
    pub profile: Option<Profile>,
}

#[derive(Debug, clap::Args)]
pub struct PowerCutsArgs {
    /// Number of power cuts, spread evenly over file systems and modes. 30 take about half a minute.
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u16).range(1..=10_000))]
    pub cycles: u16,
    /// Seed for the choice of nodes and the timing of each cut.
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// File system of the nodes' disks.
    #[arg(long, value_enum, default_value_t = FsArg::Both)]
    pub fs: FsArg,
    /// Test only single nodes (1) or only three-node clusters (3). Default: both.
    #[arg(long, value_parser = ["1", "3"])]
    pub nodes: Option<String>,
    /// Turn the nodes' fsync calls into no-ops (with strace), and pass only if data loss is detected. This tests the
    /// checker.
    #[arg(long)]
    pub drop_syncs: bool,
    /// Pass only if data loss is detected, and ignore other failures. Use it with an injected bug (FLUX_SABOTAGE) to
    /// test the checker.
    #[arg(long, value_name = "RULE", value_parser = ["D1"])]
    pub expect_violation: Option<String>,
    /// Output directory, which is kept. Default: a temporary directory that is kept only if the run fails.
    #[arg(long)]
    pub dir: Option<PathBuf>,
    /// Log every power cut.
    #[arg(long, short)]
    pub verbose: bool,
}

#[derive(Debug, clap::Args)]
pub struct UpgradeArgs {
    /// The `cluster` executable of the earlier build.
    #[arg(long, value_name = "BINARY")]
    pub from: PathBuf,
    /// Output directory, which is kept. Default: a temporary directory that is kept only if the run fails.
    #[arg(long)]
    pub dir: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub enum FsArg {
    Ext4,
    Xfs,
    /// Both, concurrently.
    Both,
}
