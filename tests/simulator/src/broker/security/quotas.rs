//! Sets client quotas.

use super::*;

impl Broker {
    /// Sets a quota for the user `admin`, whom ACLs do not restrict.
    pub fn set_quota(&mut self, admin: SocketId, key: &str, value: f64) {
        let request = quota_of("admin", &[key], Some(value));
        assert_eq!(self.call(admin, &request, 1).entries[0].error_code, 0);
    }
}
