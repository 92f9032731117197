//! Reports the stages of Produce and Fetch requests. `connection::timings` measures them.

use crate::machine::Shard;
use thalweg_base::Now;
use thalweg_base::activity::Activity;

impl Shard {
    /// Appends the report of the stages if it has changed. The first call starts the timing.
    pub(crate) fn report_stages(&mut self, now: Now, out: &mut Vec<Activity>) {
        self.replicas.time_appends();
        self.replicas.journal.time_flushes();
        let image = self.metadata.image();
        let name_of = |id| Some(image?.topic_by_id(id)?.name.to_string());
        let stats = self.clients.connections.stages.get_or_insert_default();
        out.extend(stats.take_report(now, name_of).map(Activity::Stages));
    }
}
