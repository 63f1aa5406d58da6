//! Searches by area: `GEOSEARCH`, and the older `GEORADIUS`.

#![warn(clippy::indexing_slicing, clippy::arithmetic_side_effects)]

use crate::call::{Args, Call, CommandResult};
use crate::collections::{Bound, SortedRef};
use crate::error::CommandError;
use crate::number::parse_integer;
use crate::sorted_set::geo::{LATITUDE_MAX, Point, STEPS, hash_of, interleave, unit};
use crate::sorted_set::range::store;
use crate::sorted_set::score::parse_score;
use crate::table::Id;

/// The length of one degree of latitude, in metres.
const DEGREE: f64 = 111_226.3;

#[derive(Clone, Copy, Debug)]
enum Center<'a> {
    Member(&'a [u8]),
    At(Point),
}

/// The shape to search, in metres.
#[derive(Clone, Copy, Debug)]
enum Area {
    Circle(f64),
    /// Width and height.
    Box(f64, f64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Order {
    Any,
    Nearest,
    Farthest,
}

/// The parsed options of a search.
#[derive(Clone, Copy, Debug)]
struct GeoQuery<'a> {
    center: Option<Center<'a>>,
    area: Option<Area>,
    /// The length of the request's unit, in metres.
    unit: f64,
    order: Order,
    limit: Option<usize>,
    any: bool,
    with_distance: bool,
    with_hash: bool,
    with_coordinates: bool,
    /// The key at which to store the result.
    target: Option<&'a [u8]>,
    stores_distance: bool,
}

/// A member within the search area.
#[derive(Clone, Debug)]
struct GeoMatch {
    member: Vec<u8>,
    score: f64,
    distance: f64,
}

fn length(text: &[u8], error: &'static str) -> Result<f64, CommandError> {
    let length = parse_score(text).map_err(|_| CommandError::Refused(error))?;
    if length < 0.0 {
        return Err(CommandError::Refused(match error {
            "ERR need numeric radius" => "ERR radius cannot be negative",
            _ => "ERR height or width cannot be negative",
        }));
    }
    Ok(length)
}

impl<'a> GeoQuery<'a> {
    /// Parses the positional arguments. Returns the source key and the remaining options.
    fn parse_positional(
        &mut self,
        id: Id,
        args: Args<'a>,
    ) -> Result<(&'a [u8], Args<'a>), CommandError> {
        match (id, args) {
            (Id::GeoRadius | Id::GeoRadiusRo, [key, x, y, text, name, rest @ ..]) => {
                self.center = Some(Center::At(Point::parse(x, y)?));
                self.radius(text, name)?;
                Ok((key, rest))
            }
            (
                Id::GeoRadiusByMember | Id::GeoRadiusByMemberRo,
                [key, member, text, name, rest @ ..],
            ) => {
                self.center = Some(Center::Member(member));
                self.radius(text, name)?;
                Ok((key, rest))
            }
            (Id::GeoSearchStore, [target, key, rest @ ..]) => {
                self.target = Some(target);
                Ok((key, rest))
            }
            (Id::GeoSearch, [key, rest @ ..]) => Ok((key, rest)),
            _ => Err(CommandError::Syntax),
        }
    }

    fn radius(&mut self, text: &[u8], name: &[u8]) -> CommandResult {
        self.unit = unit(name)?;
        self.area = Some(Area::Circle(length(text, "ERR need numeric radius")? * self.unit));
        Ok(())
    }

    fn parse(id: Id, args: Args<'a>) -> Result<(&'a [u8], Self), CommandError> {
        let mut query = Self::empty();
        let (key, mut rest) = query.parse_positional(id, args)?;
        let is_new = matches!(id, Id::GeoSearch | Id::GeoSearchStore);
        let stores = matches!(id, Id::GeoRadius | Id::GeoRadiusByMember);
        while let Some((option, tail)) = rest.split_first() {
            rest = tail;
            match (option.to_ascii_lowercase().as_slice(), rest) {
                (b"withdist", _) => query.with_distance = true,
                (b"withhash", _) => query.with_hash = true,
                (b"withcoord", _) => query.with_coordinates = true,
                (b"any", _) => query.any = true,
                (b"asc", _) => query.order = Order::Nearest,
                (b"desc", _) => query.order = Order::Farthest,
                (b"count", [count, tail @ ..]) => {
                    let count = usize::try_from(parse_integer(count)?).ok();
                    let count = count.filter(|count| *count > 0);
                    query.limit =
                        Some(count.ok_or(CommandError::Refused("ERR COUNT must be > 0"))?);
                    rest = tail;
                }
                (b"frommember", [member, tail @ ..]) if is_new && query.center.is_none() => {
                    query.center = Some(Center::Member(member));
                    rest = tail;
                }
                (b"fromlonlat", [x, y, tail @ ..]) if is_new && query.center.is_none() => {
                    query.center = Some(Center::At(Point::parse(x, y)?));
                    rest = tail;
                }
                (b"byradius", [text, name, tail @ ..]) if is_new && query.area.is_none() => {
                    query.radius(text, name)?;
                    rest = tail;
                }
                (b"bybox", [width, height, name, tail @ ..]) if is_new && query.area.is_none() => {
                    query.unit = unit(name)?;
                    let side = |text, error| Ok(length(text, error)? * query.unit);
                    let width: Result<f64, CommandError> = side(width, "ERR need numeric width");
                    let area = Area::Box(width?, side(height, "ERR need numeric height")?);
                    query.area = Some(area);
                    rest = tail;
                }
                (b"storedist", _) if id == Id::GeoSearchStore => query.stores_distance = true,
                (name @ (b"store" | b"storedist"), [target, tail @ ..]) if stores => {
                    query.target = Some(target);
                    query.stores_distance = name == b"storedist";
                    rest = tail;
                }
                _ => return Err(CommandError::Syntax),
            }
        }
        query.check(id).map(|()| (key, query))
    }

    const fn empty() -> Self {
        Self {
            center: None,
            area: None,
            unit: 1.0,
            order: Order::Any,
            limit: None,
            any: false,
            with_distance: false,
            with_hash: false,
            with_coordinates: false,
            target: None,
            stores_distance: false,
        }
    }

    fn check(&mut self, id: Id) -> CommandResult {
        let refused = |text: String| Err(CommandError::Quoting(text.into_bytes()));
        let name = if id == Id::GeoSearchStore { "geosearchstore" } else { "geosearch" };
        if self.center.is_none() {
            return refused(format!(
                "ERR exactly one of FROMMEMBER or FROMLONLAT can be specified for {name}"
            ));
        }
        if self.area.is_none() {
            return refused(format!(
                "ERR exactly one of BYRADIUS and BYBOX can be specified for {name}"
            ));
        }
        if self.any && self.limit.is_none() {
            return refused("ERR the ANY argument requires COUNT argument".to_owned());
        }
        if self.target.is_some() && (self.with_distance || self.with_hash || self.with_coordinates)
        {
            let name = if id == Id::GeoSearchStore { name } else { "STORE option in GEORADIUS" };
            return refused(format!(
                "ERR {name} is not compatible with WITHDIST, WITHHASH and WITHCOORD options"
            ));
        }
        if self.limit.is_some() && self.order == Order::Any && !self.any {
            self.order = Order::Nearest;
        }
        Ok(())
    }
}

impl Area {
    /// Returns the distance from the center in metres, if `position` lies within the area.
    fn distance(self, center: Point, position: Point) -> Option<f64> {
        match self {
            Self::Circle(radius) => {
                Some(center.distance(position)).filter(|distance| *distance <= radius)
            }
            Self::Box(width, height) => {
                let beside = Point { longitude: center.longitude, ..position };
                let north = Point { latitude: center.latitude, ..beside };
                let is_in = north.distance(beside) <= height / 2.0
                    && beside.distance(position) <= width / 2.0;
                is_in.then(|| center.distance(position))
            }
        }
    }

    /// Returns geohash ranges that cover the area: the cells that contain the corners of its
    /// bounding box, or the whole world if the area is very large.
    fn ranges(self, center: Point) -> Vec<(u64, u64)> {
        let (width, height) = match self {
            Self::Circle(radius) => (radius, radius),
            Self::Box(width, height) => (width / 2.0, height / 2.0),
        };
        let latitude = height / DEGREE;
        // Meridians are closest together at the edge that is farthest from the equator.
        let farthest = (center.latitude.abs() + latitude).min(89.0).to_radians();
        let longitude = width / DEGREE / farthest.cos();
        let all = (0, 1_u64 << STEPS.saturating_mul(2));
        let edges = |at: f64, span: f64, highest: f64| {
            ((at - span).max(-highest), (at + span).min(highest))
        };
        if longitude >= 90.0 || latitude >= 40.0 {
            return vec![all];
        }
        let (south, north) = edges(center.latitude, latitude, LATITUDE_MAX);
        // The area may wrap around the 180th meridian.
        let wrap = |at: f64| if at.abs() > 180.0 { at - 360.0 * at.signum() } else { at };
        let west = wrap(center.longitude - longitude);
        let east = wrap(center.longitude + longitude);
        let corner = |longitude, latitude, steps: u32| {
            let last = (1_u64 << steps).saturating_sub(1);
            let (latitude, longitude) = Point { longitude, latitude }.cells(steps);
            (latitude.min(last), longitude.min(last))
        };
        for steps in (1..=STEPS).rev() {
            let (low, left) = corner(west, south, steps);
            let (high, right) = corner(east, north, steps);
            let last = (1_u64 << steps).saturating_sub(1);
            let is_near = |from: u64, to: u64| from == to || from.wrapping_add(1) & last == to;
            if !is_near(left, right) || !is_near(low, high) || low > high {
                continue;
            }
            let shift = STEPS.saturating_sub(steps).saturating_mul(2);
            let mut cells: Vec<u64> = [(low, left), (low, right), (high, left), (high, right)]
                .map(|(latitude, longitude)| interleave(latitude, longitude))
                .to_vec();
            cells.sort_unstable();
            cells.dedup();
            let range = |cell: u64| (cell << shift, cell.saturating_add(1) << shift);
            return cells.into_iter().map(range).collect();
        }
        vec![all]
    }

    #[expect(clippy::cast_precision_loss, reason = "geohashes have 52 bits")]
    fn find(self, sorted: SortedRef<'_>, center: Point, limit: usize) -> Vec<GeoMatch> {
        let mut found = Vec::new();
        for (start, end) in self.ranges(center) {
            let start = start as f64;
            let end = end as f64;
            for (member, score) in sorted.from(sorted.position(Bound::Score(start))) {
                if score >= end || found.len() >= limit {
                    break;
                }
                if let Some(distance) = self.distance(center, Point::of_score(score)) {
                    found.push(GeoMatch { member: member.to_vec(), score, distance });
                }
            }
        }
        found
    }
}

/// Runs `GEOSEARCH`, `GEOSEARCHSTORE`, `GEORADIUS`, `GEORADIUSBYMEMBER` and their `_RO` variants.
pub(crate) fn search(call: &mut Call<'_, '_>) -> CommandResult {
    let ([], args) = call.first()?;
    let (key, query) = GeoQuery::parse(call.row.id, args)?;
    let sorted = call.keyspace.sorted(key)?;
    let center = match query.center {
        _ if sorted.is_empty() => None,
        Some(Center::At(point)) => Some(point),
        Some(Center::Member(member)) => {
            let unknown = CommandError::Refused("ERR could not decode requested zset member");
            Some(Point::of_score(sorted.score(member).ok_or(unknown)?))
        }
        None => None,
    };
    let limit = query.limit.filter(|_| query.any).unwrap_or(usize::MAX);
    let found = center.zip(query.area).map(|(center, area)| area.find(sorted, center, limit));
    let mut found = found.unwrap_or_default();
    match query.order {
        Order::Any => {}
        Order::Nearest => found.sort_by(|a, b| a.distance.total_cmp(&b.distance)),
        Order::Farthest => found.sort_by(|a, b| b.distance.total_cmp(&a.distance)),
    }
    found.truncate(query.limit.unwrap_or(usize::MAX));
    if let Some(target) = query.target {
        let score = |found: &GeoMatch| {
            if query.stores_distance { found.distance / query.unit } else { found.score }
        };
        let members = found.iter().map(|found| (&*found.member, score(found)));
        let count = store(call, target, members)?;
        call.reply.count(count);
        return Ok(());
    }
    let parts = [query.with_distance, query.with_hash, query.with_coordinates];
    let parts = parts.into_iter().filter(|wanted| *wanted).count();
    call.reply.array(found.len());
    for GeoMatch { member, score, distance } in found {
        if parts > 0 {
            call.reply.array(parts.saturating_add(1));
        }
        call.reply.bulk(member);
        if query.with_distance {
            call.reply.bulk(format!("{:.4}", distance / query.unit));
        }
        if query.with_hash {
            call.reply.integer(i64::try_from(hash_of(score)).unwrap_or(i64::MAX));
        }
        if query.with_coordinates {
            Point::of_score(score).encode(call.reply);
        }
    }
    Ok(())
}
