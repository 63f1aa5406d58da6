//! Bitmaps of the sizes that analytics and Bloom filters use.

use crate::support::Cluster;
use crate::support::resp::{Reply, commands};

fn integers(number: i64, count: usize) -> Reply {
    Reply::Array(Some(vec![Reply::Int(number); count]))
}

#[test]
fn a_transaction_reads_more_bitmaps_than_fit_in_its_memory() {
    let cluster = Cluster::started(3, &["memory.limit=512MiB"]);
    let mut client = cluster.client(0);
    let each = |text: &str| {
        (0..30).map(|day| text.replace('#', &format!("day:{day}"))).collect::<Vec<_>>().join(";")
    };
    for command in commands(&each("SETBIT|#|20000000|1")) {
        assert_eq!(client.run(&command), Reply::Int(0));
    }
    let mut exec = |text| client.pipeline(&commands(&format!("MULTI;{};EXEC", each(text)))).pop();
    assert_eq!(exec("BITCOUNT|#|-9|-1"), Some(integers(1, 30)));
    assert_eq!(exec("SETBIT|#|0|1;BITPOS|#|1"), Some(integers(0, 60)));
    let sum = "local n = 0 for i = 0, 29 do n = n + redis.call('BITCOUNT', 'day:' .. i, 0, 9) end \
               return n";
    assert_eq!(client.run(&["EVAL", sum, "0"]), Reply::Int(30));
}

#[test]
fn a_bit_field_command_takes_any_number_of_distant_fields() {
    let cluster = Cluster::started(2, &[]);
    let mut client = cluster.client(0);
    let fields: Vec<_> = (0..700).map(|it| format!("INCRBY|u4|{}|1", it * 25_001)).collect();
    let add = format!("BITFIELD|filter|{}", fields.join("|"));
    assert_eq!(client.pipeline(&commands(&add)), [integers(1, 700)]);
    let replies = client.pipeline(&commands(&format!("MULTI;{add};INCR|other;EXEC;{add}")));
    assert_eq!(replies[4], integers(3, 700));
    assert_eq!(client.run(&["BITCOUNT", "filter"]), Reply::Int(1_400));
}

#[test]
fn only_a_write_is_limited_by_the_size_of_values_and_learns_the_setting() {
    let cluster = Cluster::started(1, &[]);
    let mut client = cluster.client(0);
    let writes =
        "SETBIT|k|999999999|1;BITFIELD|k|SET|u1|0|1|SET|u8|#99999999|1;SETRANGE|k|99999999|x";
    for reply in client.pipeline(&commands(writes)) {
        assert!(format!("{reply:?}").contains("client.max_value_size"), "{reply:?}");
    }
    let reads = commands("GETBIT|k|4294967295;BITFIELD|k|GET|u8|4294967295;EXISTS|k");
    assert_eq!(client.pipeline(&reads), [Reply::Int(0), integers(0, 1), Reply::Int(0)]);
}
