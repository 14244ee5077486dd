//! Each process gets the stop signal once, and without waiting for a part of `--grace`.

use futures_util::future::join_all;

use super::Rig;

/// Notes each SIGTERM, and keeps its port open for `argv[1]` seconds after the first.
const SERVER: &str = "def stop(*_):
    note('signal')
    threading.Timer(float(sys.argv[1]), lambda: os._exit(0)).start()
signal.signal(signal.SIGTERM, stop)
serve()";

const FORWARDER: &str = "child = subprocess.Popen(sys.argv[1:])
signal.signal(signal.SIGTERM, lambda *_: child.terminate())
child.wait()";

/// Shares its listener with a worker, as gunicorn does.
const MASTER: &str = "def fork(socket):
    worker = os.fork()
    if worker:
        signal.signal(signal.SIGTERM, lambda *_: os.kill(worker, signal.SIGTERM))
        os.waitpid(worker, 0)
        os._exit(0)
    return socket
def stop(*_):
    note('signal')
    threading.Timer(float(sys.argv[1]), lambda: os._exit(0)).start()
signal.signal(signal.SIGTERM, stop)
serve(wrap=fork)";

async fn assert_one_signal(arguments: String) {
    let mut rig = Rig::new().await;
    for (name, code) in [("app.py", SERVER), ("forward.py", FORWARDER), ("master.py", MASTER)] {
        rig.python(name, code);
    }
    rig.start(&format!("exec $RUN {arguments}"));
    rig.ready().await;
    rig.stop().await;
    assert_eq!(rig.read("events"), "signal\n", "{arguments}");
}

#[tokio::test]
#[cfg_attr(not(feature = "system-tests"), ignore = "system tier")]
async fn server_that_keeps_its_port_open_gets_no_second_signal() {
    let commands = [
        "python3 forward.py python3 app.py 5",
        "python3 master.py 5",
        "sh -c 'trap \"kill \\$!\" TERM; python3 app.py 5 & wait'",
        "bash -c 'trap \"kill \\$!\" EXIT; python3 app.py 5 & wait'",
        "bash -c 'trap \"kill \\$!\" TERM; trap true EXIT; python3 app.py 5 & wait; wait; true'",
    ];
    join_all(commands.map(|command| assert_one_signal(format!("--grace 8s -- {command}")))).await;
}

#[tokio::test]
async fn shell_that_passes_nothing_on_does_not_delay_the_signal() {
    let commands = [
        "bash -c 'trap true EXIT; python3 app.py 0; true'",
        "bash -c 'trap true EXIT; python3 forward.py python3 app.py 0; true'",
        "sh -c 'trap : TERM; python3 app.py 0; true'",
    ];
    join_all(commands.map(|command| assert_one_signal(format!("--grace 1h -- {command}")))).await;
}
