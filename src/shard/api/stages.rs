//! Reports the stages of Produce and Fetch requests. `connection::timings` measures them.

use crate::machine::Shard;
use thalweg_base::Now;
use thalweg_base::activity::Activity;

impl Shard {
    /// Appends the report of the stages if it has changed. The first call starts the timing.
    pub(crate) fn report_stages(&mut self, now: Now, out: &mut Vec<Activity>) {
        self.owner.time_appends();
        self.owner.journal.time_flushes();
        let known = self.metadata.known();
        let name_of = |id| Some(known?.topic_by_id(id)?.name.to_string());
        let stats = self.clients.connections.stages.get_or_insert_default();
        out.extend(stats.take_report(now, name_of).map(Activity::Stages));
    }
}
