//! `run` on a pseudo-terminal.

use std::fs::File;
use std::io::Write;

use nix::sys::signal::Signal;
use nix::unistd::tcgetpgrp;

use super::Rig;

/// Starts `script` with a new controlling terminal, and returns the other end of that.
fn start_on_terminal(rig: &mut Rig, script: &str) -> File {
    // Opened with O_CLOEXEC, so that no other test's child keeps the terminal open.
    let master = File::options().read(true).write(true).open("/dev/ptmx").expect("a terminal");
    rig.write("start.sh", script);
    rig.python(
        "login.py",
        "import fcntl, struct
signal.alarm(0)
signal.signal(signal.SIGHUP, signal.SIG_DFL)  # The tests may run under nohup.
fcntl.ioctl(0, 0x40045431, struct.pack('i', 0))  # TIOCSPTLCK
number, = struct.unpack('i', fcntl.ioctl(0, 0x80045430, bytes(4)))  # TIOCGPTN
os.setsid()
os.dup2(os.open(f'/dev/pts/{number}', os.O_RDWR), 0)
os.execvp('sh', ['sh', 'start.sh'])",
    );
    let mut command = rig.shell("exec python3 login.py");
    command.stdin(master.try_clone().expect("a descriptor"));
    rig.spawn(command);
    master
}

#[tokio::test]
async fn program_can_prompt_and_ctrl_c_still_drains() {
    let mut rig = Rig::new().await;
    let code = "import getpass
signal.signal(signal.SIGINT, lambda *_: note('interrupted'))
open('/dev/tty').close()
class Prompt:
    write = note
    flush = lambda: None
note('got ' + getpass.getpass('prompt', Prompt))
threading.Thread(target=lambda: note('line ' + input())).start()
serve()";
    rig.python("app.py", code);
    let mut terminal = start_on_terminal(&mut rig, "exec $RUN -- python3 app.py");
    rig.noted("prompt").await;
    terminal.write_all(b"secret\n").expect("it is open");
    assert_eq!(rig.noted("got").await, "secret");
    rig.ready().await;
    terminal.write_all(b"more\n").expect("it is open");
    assert_eq!(rig.noted("line").await, "more");
    rig.until("run to have the foreground", || tcgetpgrp(&terminal) == Ok(rig.pid())).await;
    terminal.write_all(b"\x03").expect("it is open");
    assert_eq!(rig.exit_code().await, Some(0));
    assert!(rig.read("log").contains("draining") && !rig.read("events").contains("interrupted"));
}

#[tokio::test]
async fn closing_the_terminal_stops_the_program_gracefully() {
    let mut rig = Rig::new().await;
    rig.python("app.py", "serve()");
    let terminal = start_on_terminal(&mut rig, "exec $RUN -- python3 app.py");
    rig.ready().await;
    // While the terminal is open, the signal asks for a replacement.
    rig.signal(Signal::SIGHUP);
    rig.logged(": stopped").await;
    drop(terminal);
    assert_eq!(rig.exit_code().await, Some(0));
    let log = rig.read("log");
    assert!(log.contains("the terminal was closed") && log.matches("started process").count() == 2, "{log}");
    assert_eq!(rig.catalog.ids(), [""; 0]);
}
