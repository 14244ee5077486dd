//! The notices that a participant reports, and their division into calls. Does no I/O.

use std::collections::BTreeMap;

use flux_records::{NOTICE_BYTES_MAX, Notice, NoticeKey, Topic};
use proto::registry::v1 as wire;

/// A call gets no further notice once it has this many bytes of them.
const BYTES_PER_CALL: usize = 64 << 10;

/// The part of a [`Report`](super::Report) that has the notices.
#[derive(Debug, Default)]
pub(super) struct Notices {
    current: BTreeMap<NoticeKey, Notice>,
    /// The notices that have changed or ended since they were last sent.
    changed: BTreeMap<NoticeKey, Notice>,
}

impl Notices {
    pub(super) fn add(&mut self, mut notice: Notice) -> NoticeKey {
        notice.shorten();
        let key = notice.key();
        if self.current.get(&key) != Some(&notice) {
            self.current.insert(key.clone(), notice.clone());
            self.changed.insert(key.clone(), notice);
        }
        key
    }

    pub(super) fn remove(&mut self, key: &NoticeKey) {
        self.changed.extend(self.current.remove_entry(key));
    }

    pub(super) fn replace(&mut self, topic: Topic, notices: impl IntoIterator<Item = Notice>) {
        let kept = std::collections::BTreeSet::from_iter(notices.into_iter().map(|notice| self.add(notice)));
        let of_topic = self.current.range(NoticeKey::first(topic, None)..).map(|(key, _)| key);
        let ended = of_topic.take_while(|key| key.topic == topic).filter(|key| !kept.contains(key));
        Vec::from_iter(ended.cloned()).iter().for_each(|key| self.remove(key));
    }

    pub(super) fn clear(&mut self) {
        self.changed.append(&mut self.current);
    }

    pub(super) fn has_changes(&self) -> bool {
        !self.changed.is_empty()
    }

    /// Forgets what the registry has been sent, so that the next calls send every notice.
    pub(super) fn resend_all(&mut self) {
        self.changed.clone_from(&self.current);
    }

    /// Moves the next changes to `request`.
    pub(super) fn take(&mut self, request: &mut wire::ReportRequest) {
        let mut bytes = 0;
        while bytes < BYTES_PER_CALL
            && let Some((key, notice)) = self.changed.pop_first()
        {
            let json = notice.encode();
            let list = if self.current.contains_key(&key) {
                &mut request.notices
            } else {
                &mut request.ended_notices
            };
            // The registry would reject the whole report.
            if json.len() <= NOTICE_BYTES_MAX {
                bytes += json.len();
                list.push(json);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replacing_a_topic_sends_only_the_differences() {
        let refused = |service: &str, count| Notice::Refused { service: service.to_owned(), count };
        let take = |notices: &mut Notices| {
            let mut request = wire::ReportRequest::default();
            notices.take(&mut request);
            [request.notices, request.ended_notices]
                .map(|texts| Vec::from_iter(texts.iter().filter_map(|text| Notice::decode(text))))
        };
        let (mut notices, other) = (Notices::default(), Notice::TcpDeploy { service: "a".to_owned() });
        notices.add(other.clone());
        notices.replace(Topic::Traffic, [refused("a", 1), refused("b", 1), refused("c", 1)]);
        assert_eq!(take(&mut notices)[0].len(), 4);

        notices.replace(Topic::Traffic, [refused("a", 1), refused("b", 2)]);
        assert_eq!(take(&mut notices), [vec![refused("b", 2)], vec![refused("c", 1)]]);
        notices.resend_all();
        assert_eq!(take(&mut notices), [vec![refused("a", 1), refused("b", 2), other], Vec::new()]);
    }
}
