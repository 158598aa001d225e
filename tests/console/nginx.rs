//! A real nginx on loopback, with its default settings.

use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::process::Command;

use quorate_test_support::skip::missing;

use crate::user::{Running, User, signal};

/// Only moves nginx's files into its prefix folder. `user` lets a worker that root started write
/// there, and is ignored for other users.
const CONFIG: &str = "\
daemon off;
user root;
pid nginx.pid;
error_log stderr crit;
events {}
http {
    log_format paths $request_uri;
    access_log access.log paths;
    client_body_temp_path body;
    proxy_temp_path proxy;
    fastcgi_temp_path fastcgi;
    uwsgi_temp_path uwsgi;
    scgi_temp_path scgi;
    server {
        listen ADDRESS;
        location /quorate/ { DIRECTIVES }
        location / { return 404; }
    }
}
";

/// The port of a proxy that has not started yet. A node needs its URL first.
pub(crate) struct Port {
    program: &'static str,
    listener: TcpListener,
    address: SocketAddr,
}

/// A running proxy. Dropping it stops its processes.
pub(crate) struct Nginx {
    master: Running,
    folder: PathBuf,
}

impl Port {
    /// Reports a skip and returns `None` if nginx is not installed.
    pub(crate) fn open() -> Option<Self> {
        let exists = |program: &&str| Command::new(program).arg("-v").output().is_ok();
        let found = ["nginx", "/usr/sbin/nginx"].into_iter().find(exists);
        let program = found.or_else(|| missing("nginx"))?;
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        Some(Self { program, address: listener.local_addr().unwrap(), listener })
    }

    /// Returns the console's URL at the proxy.
    pub(crate) fn url(&self) -> String {
        format!("http://{}/quorate", self.address)
    }

    /// Starts nginx with `directives` in the location `/quorate/`. It inherits the open socket, so
    /// no other process can take the port, and early connections wait in the backlog.
    pub(crate) fn serve(self, user: &User, directives: &str) -> Nginx {
        let folder = user.home.path().join(format!("nginx-{}", self.address.port()));
        fs::create_dir(&folder).unwrap();
        let config = CONFIG.replace("ADDRESS", &self.address.to_string());
        fs::write(folder.join("nginx.conf"), config.replace("DIRECTIVES", directives)).unwrap();
        let mut command = Command::new(self.program);
        command.arg("-p").arg(&folder).args(["-c", "nginx.conf", "-e", "stderr"]);
        command.env("NGINX", "0;").stdin(OwnedFd::from(self.listener));
        Nginx { master: Running { child: command.spawn().unwrap(), streams: None }, folder }
    }
}

impl Drop for Nginx {
    fn drop(&mut self) {
        // After SIGKILL, the master's worker process would keep running.
        signal(&self.master.child, "TERM");
        drop(self.master.child.wait());
    }
}

impl Nginx {
    /// Returns the requests that were not for `/quorate/`, except a browser's guess at an icon.
    pub(crate) fn stray_requests(&self) -> Vec<String> {
        let log = fs::read_to_string(self.folder.join("access.log")).unwrap();
        let paths = log.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'));
        let pages = paths.filter(|path| path.starts_with('/') && *path != "/favicon.ico");
        pages.filter(|path| !path.starts_with("/quorate/")).map(str::to_owned).collect()
    }
}
