//! Keyspace notifications: which events are published, and under which names. See
//! <https://redis.io/docs/latest/develop/pubsub/keyspace-notifications/>.

use super::event::Event;

/// The letters of the event classes that `A` stands for, in the order in which Redis writes them.
/// `d`, the class of module events, is accepted but has no effect, because there are no modules.
const ALL: &[u8] = b"g$lshzxetd";
/// The letters that enable the keyspace channels and the keyevent channels.
const SPACES: &[u8] = b"KE";

/// The events that are published: the value of `notify-keyspace-events`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Notices(u16);

impl Notices {
    /// Reads a value of the setting, such as `KEA`; `None` if it has an unknown letter.
    pub fn parse(text: &str) -> Option<Self> {
        text.bytes().try_fold(Self::default(), |Self(bits), letter| {
            let more = match letter {
                b'A' => ALL.iter().map(|class| bit(*class)).fold(0, |all, class| all | class),
                letter => Some(bit(letter)).filter(|bit| *bit != 0)?,
            };
            Some(Self(bits | more))
        })
    }

    /// Returns whether keyspace or keyevent notifications are enabled.
    pub const fn are_on(self) -> bool {
        self.has(b'K') || self.has(b'E')
    }

    /// Returns the channel and the message of each notification for an event on a key.
    pub fn of(self, event: Event, db: u8, name: &[u8]) -> Vec<(Vec<u8>, Vec<u8>)> {
        let mut notices = Vec::new();
        let event_name = event.name().as_bytes();
        if !self.has(event.class()) {
            return notices;
        }
        if self.has(b'K') {
            let channel = [format!("__keyspace@{db}__:").as_bytes(), name].concat();
            notices.push((channel, event_name.to_vec()));
        }
        if self.has(b'E') {
            let channel = [format!("__keyevent@{db}__:").as_bytes(), event_name].concat();
            notices.push((channel, name.to_vec()));
        }
        notices
    }

    const fn has(self, letter: u8) -> bool {
        self.0 & bit(letter) != 0
    }

    /// Returns the setting as a bit mask.
    pub const fn bits(self) -> u16 {
        self.0
    }

    /// Restores a setting from the result of [`Notices::bits`].
    pub const fn from_bits(bits: u16) -> Self {
        Self(bits)
    }
}

/// Returns the bit of a letter, or 0 for an unknown letter.
const fn bit(letter: u8) -> u16 {
    let known = ALL.len() + SPACES.len();
    let mut at = 0;
    while at < known {
        let other = if at < ALL.len() { ALL[at] } else { SPACES[at - ALL.len()] };
        if other == letter {
            return 1 << at;
        }
        at += 1;
    }
    0
}

impl std::fmt::Display for Notices {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let all = ALL.iter().all(|class| self.has(*class));
        let classes = if all { b"A" } else { ALL };
        let enabled = classes.iter().chain(SPACES).filter(|it| **it == b'A' || self.has(**it));
        enabled.map(|letter| char::from(*letter)).try_for_each(|letter| write!(f, "{letter}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_setting_reads_as_redis_writes_it() {
        for (given, read) in
            [("KEA", "AKE"), ("Kx$g", "g$xK"), ("", ""), ("E", "E"), ("g$lshzxetdE", "AE")]
        {
            assert_eq!(Notices::parse(given).unwrap().to_string(), read);
        }
        assert_eq!(Notices::parse("Kq"), None);
    }

    #[test]
    fn an_event_has_two_names() {
        let notices = |text: &str| {
            let all = Notices::parse(text).unwrap().of(Event::Expired, 3, b"user:7");
            let text = |it: Vec<u8>| String::from_utf8(it).unwrap();
            let all = all.into_iter().map(|(name, message)| text(name) + " " + &text(message));
            all.collect::<Vec<_>>()
        };
        let space = "__keyspace@3__:user:7 expired";
        let event = "__keyevent@3__:expired user:7";
        assert_eq!(notices("KEA"), [space, event]);
        assert_eq!(notices("Ex"), [event]);
        assert!(notices("K$").is_empty() && notices("A").is_empty());
    }
}
