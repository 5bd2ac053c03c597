//! Injects faults and ends them.

use std::io;
use std::time::Duration;

use coordinator_harness::{Direction, Mode};
use tokio::time::Instant;

use super::{Recovery, Soak};
use crate::faults::Fault;

impl<T: FnMut(&str)> Soak<'_, T> {
    /// Picks a random fault, ensuring that every run includes at least one server restart.
    pub(super) fn next_fault(&mut self, is_late: bool) -> Fault {
        if self.server.is_file() {
            return Fault::of_process(&mut self.random, self.fleet.nodes.len());
        }
        let nodes = self.fleet.nodes.iter().enumerate();
        let proxied = nodes.filter(|(_, node)| node.proxy.is_some());
        let proxied: Vec<_> = proxied.map(|(index, _)| index).collect();
        let fault = Fault::random(&mut self.random, self.fleet.nodes.len(), &proxied);
        let restart = Fault::Restart(true);
        if is_late && !self.faults.contains_key(restart.kind()) {
            return restart;
        }
        fault
    }

    pub(super) async fn inject(&mut self, fault: Fault) -> io::Result<()> {
        if self.plan.trace {
            let line = format!("{:6.1} s: {fault}", self.began.elapsed().as_secs_f64());
            (self.report_progress)(&line);
        }
        if self.try_inject(fault).await? {
            *self.faults.entry(fault.kind()).or_default() += 1;
        }
        Ok(())
    }

    /// Injects a fault. Returns `false` if it doesn't apply, for example because the node is
    /// already down.
    async fn try_inject(&mut self, fault: Fault) -> io::Result<bool> {
        let after = |duration: Duration| Instant::now() + duration;
        match fault {
            Fault::Kill(index, downtime) => {
                let node = &mut self.fleet.nodes[index];
                let Some(program) = node.program.as_mut().filter(|_| !node.is_exiting) else {
                    return Ok(false);
                };
                node.is_exiting = true;
                program.kill()?;
                self.later.push((after(downtime), Recovery::Start(index)));
            }
            Fault::Suspend(index, duration) => {
                let node = &mut self.fleet.nodes[index];
                let can = !node.is_exiting && !node.suspended;
                let Some(program) = node.program.as_mut().filter(|_| can) else {
                    return Ok(false);
                };
                program.suspend()?;
                node.suspended = true;
                self.later.push((after(duration), Recovery::Resume(index)));
            }
            Fault::Terminate(which) => {
                let ended = self.server.terminate(which).await;
                ended.map_err(io::Error::other)?;
            }
            Fault::Hold(index, duration) => {
                self.network(index, Mode::Hold);
                self.later.push((after(duration), Recovery::Pass(index)));
            }
            Fault::Lose(index, duration) => {
                self.network(index, Mode::Lose);
                self.later.push((after(duration), Recovery::Reset(index)));
            }
            Fault::Reset(index) => self.end_fault(Recovery::Reset(index)).await?,
            Fault::HalfClose(index, duration) => {
                if let Some(proxy) = &self.fleet.nodes[index].proxy {
                    proxy.close_server_side().await;
                }
                self.later.push((after(duration), Recovery::CloseClientSide(index)));
            }
            Fault::Restart(graceful) => {
                self.server.restart(graceful).await?;
            }
        }
        Ok(true)
    }

    pub(super) async fn end_fault(&mut self, after: Recovery) -> io::Result<()> {
        match after {
            Recovery::Start(index) => {
                if self.fleet.nodes[index].program.is_none() {
                    return self.fleet.start_node(index);
                }
                // The old process is suspended or still has output. Waiting here would keep it from
                // being resumed.
                let again = Instant::now() + Duration::from_millis(10);
                self.later.push((again, after));
            }
            Recovery::Resume(index) => {
                let node = &mut self.fleet.nodes[index];
                if let Some(program) = node.program.as_mut().filter(|_| node.suspended) {
                    // This can fail if the process was killed but hasn't been reaped yet.
                    drop(program.resume());
                }
                node.suspended = false;
            }
            Recovery::Pass(index) => self.network(index, Mode::Pass),
            Recovery::Reset(index) => {
                if let Some(proxy) = &self.fleet.nodes[index].proxy {
                    proxy.reset_all().await;
                }
                self.network(index, Mode::Pass);
            }
            Recovery::CloseClientSide(index) => {
                if let Some(proxy) = &self.fleet.nodes[index].proxy {
                    proxy.close_client_side().await;
                }
            }
        }
        Ok(())
    }

    fn network(&self, index: usize, mode: Mode) {
        if let Some(proxy) = &self.fleet.nodes[index].proxy {
            proxy.set(Direction::Both, mode);
        }
    }
}
