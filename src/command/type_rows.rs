//! Rows of the table of commands: those on values that are no strings, and on whole values.
//!
//! They stand apart because the table would be too long a file.

/// Gives a macro these rows behind others.
macro_rules! with_types {
    ($macro:ident! { $($rows:tt)* }) => {
        $macro! {
            $($rows)*
            400 HSet "hset" -4, Slot(hash::set), one RW_UPDATE, WRITE | DENYOOM | FAST | HASH,
                Hash "2.0.0" "Set the string value of a hash field";
            401 HSetNx "hsetnx" 4, Slot(hash::set_nx), one RW_INSERT, WRITE | DENYOOM | FAST | HASH,
                Hash "2.0.0" "Set the value of a hash field, only if the field does not exist";
            402 HGet "hget" 3, Slot(hash::get), one RO_ACCESS, READONLY | FAST | HASH,
                Hash "2.0.0" "Get the value of a hash field";
            403 HMSet "hmset" -4, Slot(hash::set), one RW_UPDATE, WRITE | DENYOOM | FAST | HASH,
                Hash "2.0.0" "Set multiple hash fields to multiple values";
            404 HMGet "hmget" -3, Slot(hash::mget), one RO_ACCESS, READONLY | FAST | HASH,
                Hash "2.0.0" "Get the values of all the given hash fields";
            405 HGetAll "hgetall" 2, Slot(hash::get_all), one RO_ACCESS, READONLY | HASH,
                Hash "2.0.0" "Get all the fields and values in a hash"
                    ["nondeterministic_output_order"];
            406 HDel "hdel" -3, Slot(hash::del), one RW_DELETE, WRITE | FAST | HASH,
                Hash "2.0.0" "Delete one or more hash fields";
            407 HLen "hlen" 2, Slot(hash::len), one RO, READONLY | FAST | HASH,
                Hash "2.0.0" "Get the number of fields in a hash";
            408 HStrLen "hstrlen" 3, Slot(hash::str_len), one RO, READONLY | FAST | HASH,
                Hash "3.2.0" "Get the length of the value of a hash field";
            409 HExists "hexists" 3, Slot(hash::exists), one RO, READONLY | FAST | HASH,
                Hash "2.0.0" "Determine if a hash field exists";
            410 HKeys "hkeys" 2, Slot(hash::keys), one RO_ACCESS, READONLY | HASH,
                Hash "2.0.0" "Get all the fields in a hash"
                    ["nondeterministic_output_order"];
            411 HVals "hvals" 2, Slot(hash::values), one RO_ACCESS, READONLY | HASH,
                Hash "2.0.0" "Get all the values in a hash"
                    ["nondeterministic_output_order"];
            412 HIncrBy "hincrby" 4, Slot(hash::incr_by), one RW_ACCESS_UPDATE, WRITE | DENYOOM | FAST | HASH,
                Hash "2.0.0" "Increment the integer value of a hash field by the given number";
            413 HIncrByFloat "hincrbyfloat" 4, Slot(hash::incr_by_float), one RW_ACCESS_UPDATE, WRITE | DENYOOM | FAST | HASH,
                Hash "2.6.0" "Increment the float value of a hash field by the given amount";
            414 HRandField "hrandfield" -2, Slot(hash::rand_field), one RO_ACCESS, READONLY | HASH,
                Hash "6.2.0" "Get one or multiple random fields from a hash"
                    ["nondeterministic_output"];
            415 HScan "hscan" -3, Slot(hash::scan), one RO_ACCESS, READONLY | HASH,
                Hash "2.8.0" "Incrementally iterate hash fields and associated values"
                    ["nondeterministic_output"];
            580 HExpire "hexpire" -6, Slot(hash_times::expire), one RW_UPDATE, WRITE | DENYOOM | FAST | HASH,
                Hash "7.4.0" "Set expiry for hash field using relative time to expire (seconds)";
            581 HPExpire "hpexpire" -6, Slot(hash_times::expire), one RW_UPDATE, WRITE | DENYOOM | FAST | HASH,
                Hash "7.4.0" "Set expiry for hash field using relative time to expire (milliseconds)";
            582 HExpireAt "hexpireat" -6, Slot(hash_times::expire), one RW_UPDATE, WRITE | DENYOOM | FAST | HASH,
                Hash "7.4.0" "Set expiry for hash field using an absolute Unix timestamp (seconds)";
            583 HPExpireAt "hpexpireat" -6, Slot(hash_times::expire), one RW_UPDATE, WRITE | DENYOOM | FAST | HASH,
                Hash "7.4.0" "Set expiry for hash field using an absolute Unix timestamp (milliseconds)";
            584 HTtl "httl" -5, Slot(hash_times::time), one RO_ACCESS, READONLY | FAST | HASH,
                Hash "7.4.0" "Returns the TTL in seconds of a hash field.";
            585 HPTtl "hpttl" -5, Slot(hash_times::time), one RO_ACCESS, READONLY | FAST | HASH,
                Hash "7.4.0" "Returns the TTL in milliseconds of a hash field.";
            586 HExpireTime "hexpiretime" -5, Slot(hash_times::time), one RO_ACCESS, READONLY | FAST | HASH,
                Hash "7.4.0" "Returns the expiration time of a hash field as a Unix timestamp, in seconds.";
            587 HPExpireTime "hpexpiretime" -5, Slot(hash_times::time), one RO_ACCESS, READONLY | FAST | HASH,
                Hash "7.4.0" "Returns the expiration time of a hash field as a Unix timestamp, in msec.";
            588 HPersist "hpersist" -5, Slot(hash_times::persist), one RW_UPDATE, WRITE | FAST | HASH,
                Hash "7.4.0" "Removes the expiration time for each specified field";
            420 SAdd "sadd" -3, Slot(set::add), one RW_INSERT, WRITE | DENYOOM | FAST | SET,
                Set "1.0.0" "Add one or more members to a set";
            421 SRem "srem" -3, Slot(set::rem), one RW_DELETE, WRITE | FAST | SET,
                Set "1.0.0" "Remove one or more members from a set";
            422 SMembers "smembers" 2, Slot(set::members), one RO_ACCESS, READONLY | SET,
                Set "1.0.0" "Get all the members in a set"
                    ["nondeterministic_output_order"];
            423 SIsMember "sismember" 3, Slot(set::is_member), one RO, READONLY | FAST | SET,
                Set "1.0.0" "Determine if a given value is a member of a set";
            424 SMIsMember "smismember" -3, Slot(set::are_members), one RO_ACCESS, READONLY | FAST | SET,
                Set "6.2.0" "Returns the membership associated with the given elements for a set";
            425 SCard "scard" 2, Slot(set::card), one RO, READONLY | FAST | SET,
                Set "1.0.0" "Get the number of members in a set";
            426 SPop "spop" -2, Slot(set::pop), one RW_ACCESS_DELETE, WRITE | FAST | SET,
                Set "1.0.0" "Remove and return one or multiple random members from a set"
                    ["nondeterministic_output"];
            427 SRandMember "srandmember" -2, Slot(set::rand_member), one RO_ACCESS, READONLY | SET,
                Set "1.0.0" "Get one or multiple random members from a set"
                    ["nondeterministic_output"];
            428 SMove "smove" 4, Slot(set::transfer), two RW_ACCESS_DELETE then RW_INSERT, WRITE | FAST | SET,
                Set "1.0.0" "Move a member from one set to another";
            429 SScan "sscan" -3, Slot(set::scan), one RO_ACCESS, READONLY | SET,
                Set "2.8.0" "Incrementally iterate Set elements"
                    ["nondeterministic_output"];
            430 SInter "sinter" -2, Slot(set::combine), all RO_ACCESS, READONLY | SET,
                Set "1.0.0" "Intersect multiple sets"
                    ["nondeterministic_output_order"];
            431 SInterStore "sinterstore" -3, Slot(set::combine_store), all RW_UPDATE then RO_ACCESS, WRITE | DENYOOM | SET,
                Set "1.0.0" "Intersect multiple sets and store the resulting set in a key";
            432 SInterCard "sintercard" -3, Slot(set::inter_card), counted_first RO_ACCESS, READONLY | MOVABLE_KEYS | SET,
                Set "7.0.0" "Intersect multiple sets and return the cardinality of the result";
            433 SUnion "sunion" -2, Slot(set::combine), all RO_ACCESS, READONLY | SET,
                Set "1.0.0" "Add multiple sets"
                    ["nondeterministic_output_order"];
            434 SUnionStore "sunionstore" -3, Slot(set::combine_store), all OW_UPDATE then RO_ACCESS, WRITE | DENYOOM | SET,
                Set "1.0.0" "Add multiple sets and store the resulting set in a key";
            435 SDiff "sdiff" -2, Slot(set::combine), all RO_ACCESS, READONLY | SET,
                Set "1.0.0" "Subtract multiple sets"
                    ["nondeterministic_output_order"];
            436 SDiffStore "sdiffstore" -3, Slot(set::combine_store), all OW_UPDATE then RO_ACCESS, WRITE | DENYOOM | SET,
                Set "1.0.0" "Subtract multiple sets and store the resulting set in a key";
            440 LPush "lpush" -3, Slot(list::push), one RW_INSERT, WRITE | DENYOOM | FAST | LIST,
                List "1.0.0" "Prepend one or multiple elements to a list";
            441 RPush "rpush" -3, Slot(list::push), one RW_INSERT, WRITE | DENYOOM | FAST | LIST,
                List "1.0.0" "Append one or multiple elements to a list";
            442 LPushX "lpushx" -3, Slot(list::push), one RW_INSERT, WRITE | DENYOOM | FAST | LIST,
                List "2.2.0" "Prepend an element to a list, only if the list exists";
            443 RPushX "rpushx" -3, Slot(list::push), one RW_INSERT, WRITE | DENYOOM | FAST | LIST,
                List "2.2.0" "Append an element to a list, only if the list exists";
            444 LPop "lpop" -2, Slot(list::pop), one RW_ACCESS_DELETE, WRITE | FAST | LIST,
                List "1.0.0" "Remove and get the first elements in a list";
            445 RPop "rpop" -2, Slot(list::pop), one RW_ACCESS_DELETE, WRITE | FAST | LIST,
                List "1.0.0" "Remove and get the last elements in a list";
            446 LLen "llen" 2, Slot(list::len), one RO, READONLY | FAST | LIST,
                List "1.0.0" "Get the length of a list";
            447 LRange "lrange" 4, Slot(list::get_range), one RO_ACCESS, READONLY | LIST,
                List "1.0.0" "Get a range of elements from a list";
            448 LIndex "lindex" 3, Slot(list::index), one RO_ACCESS, READONLY | LIST,
                List "1.0.0" "Get an element from a list by its index";
            449 LSet "lset" 4, Slot(list::set), one RW_UPDATE, WRITE | DENYOOM | LIST,
                List "1.0.0" "Set the value of an element in a list by its index";
            450 LInsert "linsert" 5, Slot(list::insert), one RW_INSERT, WRITE | DENYOOM | LIST,
                List "2.2.0" "Insert an element before or after another element in a list";
            451 LRem "lrem" 4, Slot(list::rem), one RW_DELETE, WRITE | LIST,
                List "1.0.0" "Remove elements from a list";
            452 LTrim "ltrim" 4, Slot(list::trim), one RW_DELETE, WRITE | LIST,
                List "1.0.0" "Trim a list to the specified range";
            453 LPos "lpos" -3, Slot(list::pos), one RO_ACCESS, READONLY | LIST,
                List "6.0.6" "Return the index of matching elements on a list";
            454 LMove "lmove" 5, Slot(list::transfer), two RW_ACCESS_DELETE then RW_INSERT, WRITE | DENYOOM | LIST,
                List "6.2.0" "Pop an element from a list, push it to another list and return it";
            455 RPopLPush "rpoplpush" 3, Slot(list::transfer), two RW_ACCESS_DELETE then RW_INSERT, WRITE | DENYOOM | LIST,
                List "1.2.0" "Remove the last element in a list, prepend it to another list and return it";
            456 LMPop "lmpop" -4, Slot(list::mpop), counted_first RW_ACCESS_DELETE, WRITE | MOVABLE_KEYS | LIST,
                List "7.0.0" "Pop elements from a list";
            457 BLPop "blpop" -3, Slot(list::waiting_pop), but_last RW_ACCESS_DELETE, WRITE | NOSCRIPT | BLOCKING | LIST,
                List "2.0.0" "Remove and get the first element in a list, or block until one is available";
            458 BRPop "brpop" -3, Slot(list::waiting_pop), but_last RW_ACCESS_DELETE, WRITE | NOSCRIPT | BLOCKING | LIST,
                List "2.0.0" "Remove and get the last element in a list, or block until one is available";
            459 BLMove "blmove" 6, Slot(list::transfer), two RW_ACCESS_DELETE then RW_INSERT, WRITE | DENYOOM | NOSCRIPT | BLOCKING | LIST,
                List "6.2.0" "Pop an element from a list, push it to another list and return it; or block until one is available";
            460 BRPopLPush "brpoplpush" 4, Slot(list::transfer), two RW_ACCESS_DELETE then RW_INSERT, WRITE | DENYOOM | NOSCRIPT | BLOCKING | LIST,
                List "2.2.0" "Pop an element from a list, push it to another list and return it; or block until one is available";
            461 BLMPop "blmpop" -5, Slot(list::waiting_mpop), counted RW_ACCESS_DELETE, WRITE | BLOCKING | MOVABLE_KEYS | LIST,
                List "7.0.0" "Pop elements from a list, or block until one is available";
            470 ZAdd "zadd" -4, Slot(sorted::add), one RW_UPDATE, WRITE | DENYOOM | FAST | SORTED_SET,
                SortedSet "1.2.0" "Add one or more members to a sorted set, or update its score if it already exists";
            471 ZIncrBy "zincrby" 4, Slot(sorted::add), one RW_ACCESS_UPDATE, WRITE | DENYOOM | FAST | SORTED_SET,
                SortedSet "1.2.0" "Increment the score of a member in a sorted set";
            472 ZRem "zrem" -3, Slot(sorted::rem), one RW_DELETE, WRITE | FAST | SORTED_SET,
                SortedSet "1.2.0" "Remove one or more members from a sorted set";
            473 ZCard "zcard" 2, Slot(sorted::card), one RO, READONLY | FAST | SORTED_SET,
                SortedSet "1.2.0" "Get the number of members in a sorted set";
            474 ZScore "zscore" 3, Slot(sorted::score), one RO_ACCESS, READONLY | FAST | SORTED_SET,
                SortedSet "1.2.0" "Get the score associated with the given member in a sorted set";
            475 ZMScore "zmscore" -3, Slot(sorted::scores), one RO_ACCESS, READONLY | FAST | SORTED_SET,
                SortedSet "6.2.0" "Get the score associated with the given members in a sorted set";
            476 ZRank "zrank" -3, Slot(sorted::rank), one RO_ACCESS, READONLY | FAST | SORTED_SET,
                SortedSet "2.0.0" "Determine the index of a member in a sorted set";
            477 ZRevRank "zrevrank" -3, Slot(sorted::rank), one RO_ACCESS, READONLY | FAST | SORTED_SET,
                SortedSet "2.0.0" "Determine the index of a member in a sorted set, with scores ordered from high to low";
            478 ZRange "zrange" -4, Slot(sorted_range::get), one RO_ACCESS, READONLY | SORTED_SET,
                SortedSet "1.2.0" "Return a range of members in a sorted set";
            479 ZRangeStore "zrangestore" -5, Slot(sorted_range::get_store), two OW_UPDATE then RO_ACCESS, WRITE | DENYOOM | SORTED_SET,
                SortedSet "6.2.0" "Store a range of members from sorted set into another key";
            480 ZRevRange "zrevrange" -4, Slot(sorted_range::get), one RO_ACCESS, READONLY | SORTED_SET,
                SortedSet "1.2.0" "Return a range of members in a sorted set, by index, with scores ordered from high to low";
            481 ZRangeByScore "zrangebyscore" -4, Slot(sorted_range::get), one RO_ACCESS, READONLY | SORTED_SET,
                SortedSet "1.0.5" "Return a range of members in a sorted set, by score";
            482 ZRevRangeByScore "zrevrangebyscore" -4, Slot(sorted_range::get), one RO_ACCESS, READONLY | SORTED_SET,
                SortedSet "2.2.0" "Return a range of members in a sorted set, by score, with scores ordered from high to low";
            483 ZRangeByLex "zrangebylex" -4, Slot(sorted_range::get), one RO_ACCESS, READONLY | SORTED_SET,
                SortedSet "2.8.9" "Return a range of members in a sorted set, by lexicographical range";
            484 ZRevRangeByLex "zrevrangebylex" -4, Slot(sorted_range::get), one RO_ACCESS, READONLY | SORTED_SET,
                SortedSet "2.8.9" "Return a range of members in a sorted set, by lexicographical range, ordered from higher to lower strings";
            485 ZCount "zcount" 4, Slot(sorted_range::count), one RO_ACCESS, READONLY | FAST | SORTED_SET,
                SortedSet "2.0.0" "Count the members in a sorted set with scores within the given values";
            486 ZLexCount "zlexcount" 4, Slot(sorted_range::count), one RO_ACCESS, READONLY | FAST | SORTED_SET,
                SortedSet "2.8.9" "Count the number of members in a sorted set between a given lexicographical range";
            487 ZRemRangeByRank "zremrangebyrank" 4, Slot(sorted_range::rem), one RW_DELETE, WRITE | SORTED_SET,
                SortedSet "2.0.0" "Remove all members in a sorted set within the given indexes";
            488 ZRemRangeByScore "zremrangebyscore" 4, Slot(sorted_range::rem), one RW_DELETE, WRITE | SORTED_SET,
                SortedSet "1.2.0" "Remove all members in a sorted set within the given scores";
            489 ZRemRangeByLex "zremrangebylex" 4, Slot(sorted_range::rem), one RW_DELETE, WRITE | SORTED_SET,
                SortedSet "2.8.9" "Remove all members in a sorted set between the given lexicographical range";
            490 ZPopMin "zpopmin" -2, Slot(sorted::pop), one RW_ACCESS_DELETE, WRITE | FAST | SORTED_SET,
                SortedSet "5.0.0" "Remove and return members with the lowest scores in a sorted set";
            491 ZPopMax "zpopmax" -2, Slot(sorted::pop), one RW_ACCESS_DELETE, WRITE | FAST | SORTED_SET,
                SortedSet "5.0.0" "Remove and return members with the highest scores in a sorted set";
            492 ZMPop "zmpop" -4, Slot(sorted::mpop), counted_first RW_ACCESS_DELETE, WRITE | MOVABLE_KEYS | SORTED_SET,
                SortedSet "7.0.0" "Remove and return members with scores in a sorted set";
            493 ZRandMember "zrandmember" -2, Slot(sorted::rand_member), one RO_ACCESS, READONLY | SORTED_SET,
                SortedSet "6.2.0" "Get one or multiple random elements from a sorted set"
                    ["nondeterministic_output"];
            494 ZScan "zscan" -3, Slot(sorted::scan), one RO_ACCESS, READONLY | SORTED_SET,
                SortedSet "2.8.0" "Incrementally iterate sorted sets elements and associated scores"
                    ["nondeterministic_output"];
            495 ZUnion "zunion" -3, Slot(sorted_sets::combine), counted_first RO_ACCESS, READONLY | MOVABLE_KEYS | SORTED_SET,
                SortedSet "6.2.0" "Add multiple sorted sets";
            496 ZInter "zinter" -3, Slot(sorted_sets::combine), counted_first RO_ACCESS, READONLY | MOVABLE_KEYS | SORTED_SET,
                SortedSet "6.2.0" "Intersect multiple sorted sets";
            497 ZDiff "zdiff" -3, Slot(sorted_sets::combine), counted_first RO_ACCESS, READONLY | MOVABLE_KEYS | SORTED_SET,
                SortedSet "6.2.0" "Subtract multiple sorted sets";
            498 ZUnionStore "zunionstore" -4, Slot(sorted_sets::combine_store), target_counted OW_UPDATE then RO_ACCESS, WRITE | DENYOOM | MOVABLE_KEYS | SORTED_SET,
                SortedSet "2.0.0" "Add multiple sorted sets and store the resulting sorted set in a new key";
            499 ZInterStore "zinterstore" -4, Slot(sorted_sets::combine_store), target_counted OW_UPDATE then RO_ACCESS, WRITE | DENYOOM | MOVABLE_KEYS | SORTED_SET,
                SortedSet "2.0.0" "Intersect multiple sorted sets and store the resulting sorted set in a new key";
            500 ZDiffStore "zdiffstore" -4, Slot(sorted_sets::combine_store), target_counted OW_UPDATE then RO_ACCESS, WRITE | DENYOOM | MOVABLE_KEYS | SORTED_SET,
                SortedSet "6.2.0" "Subtract multiple sorted sets and store the resulting sorted set in a new key";
            501 ZInterCard "zintercard" -3, Slot(sorted_sets::inter_card), counted_first RO_ACCESS, READONLY | MOVABLE_KEYS | SORTED_SET,
                SortedSet "7.0.0" "Intersect multiple sorted sets and return the cardinality of the result";
            502 BZPopMin "bzpopmin" -3, Slot(sorted::waiting_pop), but_last RW_ACCESS_DELETE, WRITE | NOSCRIPT | BLOCKING | FAST | SORTED_SET,
                SortedSet "5.0.0" "Remove and return the member with the lowest score from one or more sorted sets, or block until one is available";
            503 BZPopMax "bzpopmax" -3, Slot(sorted::waiting_pop), but_last RW_ACCESS_DELETE, WRITE | NOSCRIPT | BLOCKING | FAST | SORTED_SET,
                SortedSet "5.0.0" "Remove and return the member with the highest score from one or more sorted sets, or block until one is available";
            504 BZMPop "bzmpop" -5, Slot(sorted::waiting_mpop), counted RW_ACCESS_DELETE, WRITE | BLOCKING | MOVABLE_KEYS | SORTED_SET,
                SortedSet "7.0.0" "Remove and return members with scores in a sorted set or block until one is available";
            510 Rename "rename" 3, Slot(whole::rename), two RW_ACCESS_DELETE then OW_UPDATE, WRITE | KEYSPACE,
                Generic "1.0.0" "Rename a key";
            511 RenameNx "renamenx" 3, Slot(whole::rename), two RW_ACCESS_DELETE then OW_INSERT, WRITE | FAST | KEYSPACE,
                Generic "1.0.0" "Rename a key, only if the new key does not exist";
            512 Copy "copy" -3, Slot(whole::copy), two RO_ACCESS then OW_UPDATE, WRITE | DENYOOM | KEYSPACE,
                Generic "6.2.0" "Copy a key";
            1004 Move "move" 3, Slot(whole::move_to_db), one RW_ACCESS_UPDATE, WRITE | FAST | KEYSPACE,
                Generic "1.0.0" "Move a key to another database";
            513 Sort "sort" -2, Slot(sort::sort), one RO_ACCESS, WRITE | DENYOOM | MOVABLE_KEYS | SET | SORTED_SET | LIST | DANGEROUS,
                Generic "1.0.0" "Sort the elements in a list, set or sorted set";
            514 SortRo "sort_ro" -2, Slot(sort::sort), one RO_ACCESS, READONLY | MOVABLE_KEYS | SET | SORTED_SET | LIST | DANGEROUS,
                Generic "7.0.0" "Sort the elements in a list, set or sorted set. Read-only variant of SORT";
            515 Dump "dump" 2, Slot(whole::dump), one RO_ACCESS, READONLY | KEYSPACE,
                Generic "2.6.0" "Return a serialized version of the value stored at the specified key"
                    ["nondeterministic_output"];
            516 Restore "restore" -4, Slot(whole::restore), one OW_UPDATE, WRITE | DENYOOM | KEYSPACE | DANGEROUS,
                Generic "2.6.0" "Create a key using the provided serialized value, previously obtained using DUMP";
            520 SetBit "setbit" 4, Slot(bits::set_bit), one RW_ACCESS_UPDATE, WRITE | DENYOOM,
                Bitmap "2.2.0" "Sets or clears the bit at offset in the string value stored at key";
            521 GetBit "getbit" 3, Slot(bits::get_bit), one RO_ACCESS, READONLY | FAST,
                Bitmap "2.2.0" "Returns the bit value at offset in the string value stored at key";
            522 BitCount "bitcount" -2, Slot(bits::bit_count), one RO_ACCESS, READONLY,
                Bitmap "2.6.0" "Count set bits in a string";
            523 BitPos "bitpos" -3, Slot(bits::bit_pos), one RO_ACCESS, READONLY,
                Bitmap "2.8.7" "Find first bit set or clear in a string";
            524 BitOp "bitop" -4, Slot(bits::combine), behind_first OW_UPDATE then RO_ACCESS, WRITE | DENYOOM,
                Bitmap "2.6.0" "Perform bitwise operations between strings";
            525 BitField "bitfield" -2, Slot(bit_field::run), one RW_ACCESS_UPDATE, WRITE | DENYOOM,
                Bitmap "3.2.0" "Perform arbitrary bitfield integer operations on strings";
            526 BitFieldRo "bitfield_ro" -2, Slot(bit_field::run), one RO_ACCESS, READONLY | FAST,
                Bitmap "6.0.0" "Perform arbitrary bitfield integer operations on strings. Read-only variant of BITFIELD";
            527 Lcs "lcs" -3, Slot(lcs::lcs), two RO_ACCESS, READONLY | STRING,
                String "7.0.0" "Find longest common substring";
            528 PfAdd "pfadd" -2, Slot(hyperloglog::add), one RW_INSERT, WRITE | DENYOOM | FAST,
                HyperLogLog "2.8.9" "Adds the specified elements to the specified HyperLogLog.";
            529 PfCount "pfcount" -2, Slot(hyperloglog::count), all RW_ACCESS, READONLY,
                HyperLogLog "2.8.9" "Return the approximated cardinality of the set(s) observed by the HyperLogLog at key(s).";
            530 PfMerge "pfmerge" -2, Slot(hyperloglog::merge), all RW_ACCESS_INSERT then RO_ACCESS, WRITE | DENYOOM,
                HyperLogLog "2.8.9" "Merge N different HyperLogLogs into a single one.";
            531 GeoAdd "geoadd" -5, Slot(geo::add), one RW_UPDATE, WRITE | DENYOOM,
                Geo "3.2.0" "Add one or more geospatial items in the geospatial index represented using a sorted set";
            532 GeoDist "geodist" -4, Slot(geo::distance), one RO_ACCESS, READONLY,
                Geo "3.2.0" "Returns the distance between two members of a geospatial index";
            533 GeoHash "geohash" -2, Slot(geo::hashes), one RO_ACCESS, READONLY,
                Geo "3.2.0" "Returns members of a geospatial index as standard geohash strings";
            534 GeoPos "geopos" -2, Slot(geo::positions), one RO_ACCESS, READONLY,
                Geo "3.2.0" "Returns longitude and latitude of members of a geospatial index";
            535 GeoSearch "geosearch" -7, Slot(geo_search::search), one RO_ACCESS, READONLY,
                Geo "6.2.0" "Query a sorted set representing a geospatial index to fetch members inside an area of a box or a circle.";
            536 GeoSearchStore "geosearchstore" -8, Slot(geo_search::search), two OW_UPDATE then RO_ACCESS, WRITE | DENYOOM,
                Geo "6.2.0" "Query a sorted set representing a geospatial index to fetch members inside an area of a box or a circle, and store the result in another key.";
            537 GeoRadius "georadius" -6, Slot(geo_search::search), one RO_ACCESS, WRITE | DENYOOM | MOVABLE_KEYS,
                Geo "3.2.0" "Query a sorted set representing a geospatial index to fetch members matching a given maximum distance from a point";
            538 GeoRadiusRo "georadius_ro" -6, Slot(geo_search::search), one RO_ACCESS, READONLY,
                Geo "3.2.10" "A read-only variant for GEORADIUS";
            539 GeoRadiusByMember "georadiusbymember" -5, Slot(geo_search::search), one RO_ACCESS, WRITE | DENYOOM | MOVABLE_KEYS,
                Geo "3.2.0" "Query a sorted set representing a geospatial index to fetch members matching a given maximum distance from a member";
            540 GeoRadiusByMemberRo "georadiusbymember_ro" -5, Slot(geo_search::search), one RO_ACCESS, READONLY,
                Geo "3.2.10" "A read-only variant for GEORADIUSBYMEMBER";
            545 XAdd "xadd" -5, Slot(stream::add), one RW_UPDATE, WRITE | DENYOOM | FAST,
                Stream "5.0.0" "Appends a new entry to a stream" ["nondeterministic_output"];
            546 XLen "xlen" 2, Slot(stream::len), one RO, READONLY | FAST,
                Stream "5.0.0" "Return the number of entries in a stream";
            547 XRange "xrange" -4, Slot(stream::range), one RO_ACCESS, READONLY,
                Stream "5.0.0" "Return a range of elements in a stream, with IDs matching the specified IDs interval";
            548 XRevRange "xrevrange" -4, Slot(stream::range), one RO_ACCESS, READONLY,
                Stream "5.0.0" "Return a range of elements in a stream, with IDs matching the specified IDs interval, in reverse order (from greater to smaller IDs) compared to XRANGE";
            549 XDel "xdel" -3, Slot(stream::del), one RW_DELETE, WRITE | FAST,
                Stream "5.0.0" "Removes the specified entries from the stream. Returns the number of items actually deleted, that may be different from the number of IDs passed in case certain IDs do not exist.";
            550 XTrim "xtrim" -4, Slot(stream::trim), one RW_DELETE, WRITE,
                Stream "5.0.0" "Trims the stream to (approximately if '~' is passed) a certain size"
                    ["nondeterministic_output"];
            551 XRead "xread" -4, Slot(stream_read::read), streams RO_ACCESS, READONLY | BLOCKING | MOVABLE_KEYS,
                Stream "5.0.0" "Return never seen elements in multiple streams, with IDs greater than the ones reported by the caller for each stream. Can block.";
            552 XReadGroup "xreadgroup" -7, Slot(stream_read::read), group_streams RO_ACCESS, WRITE | BLOCKING | MOVABLE_KEYS,
                Stream "5.0.0" "Return new entries from a stream using a consumer group, or access the history of the pending entries for a given consumer. Can block.";
            553 XAck "xack" -4, Slot(stream_group::ack), one RW_UPDATE, WRITE | FAST,
                Stream "5.0.0" "Marks a pending message as correctly processed, effectively removing it from the pending entries list of the consumer group. Return value of the command is the number of messages successfully acknowledged, that is, the IDs we were actually able to resolve in the PEL.";
            554 XPending "xpending" -3, Slot(stream_group::pending), one RO_ACCESS, READONLY,
                Stream "5.0.0" "Return information and entries from a stream consumer group pending entries list, that are messages fetched but never acknowledged."
                    ["nondeterministic_output"];
            555 XClaim "xclaim" -6, Slot(stream_group::claim), one RW_UPDATE, WRITE | FAST,
                Stream "5.0.0" "Changes (or acquires) ownership of a message in a consumer group, as if the message was delivered to the specified consumer."
                    ["nondeterministic_output"];
            556 XAutoClaim "xautoclaim" -6, Slot(stream_group::auto_claim), one RW_DELETE, WRITE | FAST,
                Stream "6.2.0" "Changes (or acquires) ownership of messages in a consumer group, as if the messages were delivered to the specified consumer."
                    ["nondeterministic_output"];
            557 XSetId "xsetid" -3, Slot(stream_info::set_id), one RW_UPDATE, WRITE | DENYOOM | FAST,
                Stream "5.0.0" "Set the last ID of a stream, and what it tells of the entries that there were";
            558 XGroup "xgroup" -2, Node, none, NONE,
                Stream "5.0.0" "A container for consumer groups commands" {
                561 XGroupCreate "xgroup|create" -5, Slot(stream_group::create) second RW_INSERT, WRITE | DENYOOM,
                    "5.0.0" "Create a consumer group.";
                562 XGroupSetId "xgroup|setid" -5, Slot(stream_group::create) second RW_UPDATE, WRITE,
                    "5.0.0" "Set a consumer group to an arbitrary last delivered ID value.";
                563 XGroupDestroy "xgroup|destroy" 4, Slot(stream_group::destroy) second RW_DELETE, WRITE,
                    "5.0.0" "Destroy a consumer group.";
                564 XGroupCreateConsumer "xgroup|createconsumer" 5, Slot(stream_group::consumer) second RW_INSERT, WRITE | DENYOOM,
                    "6.2.0" "Create a consumer in a consumer group.";
                565 XGroupDelConsumer "xgroup|delconsumer" 5, Slot(stream_group::consumer) second RW_DELETE, WRITE,
                    "5.0.0" "Delete a consumer from a consumer group.";
                566 XGroupHelp "xgroup|help" 2, Node, LOADING | STALE,
                    "5.0.0" "Show helpful text about the different subcommands";
            };
            559 XInfo "xinfo" -2, Node, none, NONE,
                Stream "5.0.0" "A container for stream introspection commands" {
                571 XInfoStream "xinfo|stream" -3, Slot(stream_info::stream) second RO_ACCESS, READONLY,
                    "5.0.0" "Get information about a stream";
                572 XInfoGroups "xinfo|groups" 3, Slot(stream_info::all_groups) second RO_ACCESS, READONLY,
                    "5.0.0" "List the consumer groups of a stream";
                573 XInfoConsumers "xinfo|consumers" 4, Slot(stream_info::consumers) second RO_ACCESS, READONLY,
                    "5.0.0" "List the consumers in a consumer group"
                    ["nondeterministic_output"];
                574 XInfoHelp "xinfo|help" 2, Node, LOADING | STALE,
                    "5.0.0" "Show helpful text about the different subcommands";
            };
        }
    };
}

pub(super) use with_types;
