//! Draws one fail-over as SVG: the contestants one above the other, with a bar for each survivor.

use super::cluster::Cluster;
use super::log::Event;

const WIDTH: i64 = 800;
const LEFT: i64 = 100;
const PLOT_WIDTH: i64 = 610;
const TOP: i64 = 70;
const LANE_HEIGHT: i64 = 60;
const PHASES: [(&str, &str); 3] =
    [("loss not yet noticed", "#b6bec8"), ("agreeing on the view", "#e69f00"), ("committed, until active", "#0072b2")];

/// Draws the current measurement of clusters that have the same timing.
pub fn draw(fault: &str, clusters: &[Cluster]) -> String {
    let timing = clusters[0].timing;
    let max_pause_ms = i64::from(timing.max_pause_ms().unwrap_or_default());
    let span_ms = clusters.iter().filter_map(Cluster::activated_ms).fold(max_pause_ms.max(1), i64::max);
    let x = |ms: i64| LEFT + ms * PLOT_WIDTH / span_ms;
    let bottom = TOP + LANE_HEIGHT * clusters.len() as i64;
    let height = bottom + 70;
    let rule = |ms, style| format!("<path d='M{} {}V{bottom}' {style}/>\n", x(ms), TOP - 6);

    let mut svg = format!(
        "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 {WIDTH} {height}' \
         font-family='sans-serif' font-size='13' shape-rendering='crispEdges'>\n"
    );
    svg += &rectangle(0, 0, WIDTH, height, "white");
    svg += &text(16, 26, "font-weight='bold'", &format!("One fail-over: {fault}, {timing}; a bar for each survivor"));
    for ms in (0..=span_ms).step_by((span_ms as usize).div_ceil(2500) * 250) {
        svg += &rule(ms, "stroke='#e4e7eb'");
        svg += &text(x(ms), bottom + 18, "text-anchor='middle'", &ms.to_string());
    }
    svg += &text(LEFT + PLOT_WIDTH + 28, bottom + 18, "", "ms");
    for (lane, cluster) in (0..).zip(clusters) {
        svg += &draw_lane(cluster, TOP + lane * LANE_HEIGHT + 8, x);
    }
    svg += &rule(max_pause_ms, "stroke='black' stroke-dasharray='4 3'");
    svg += &text(x(max_pause_ms), TOP - 12, "text-anchor='middle'", "tolerated pause");
    for (index, (name, colour)) in (0..).zip(PHASES) {
        svg += &rectangle(LEFT + index * 200, bottom + 40, 12, 12, colour);
        svg += &text(LEFT + index * 200 + 18, bottom + 51, "", name);
    }
    svg + "</svg>\n"
}

fn draw_lane(cluster: &Cluster, top: i64, x: impl Fn(i64) -> i64) -> String {
    let mut svg = text(16, top + 24, "", &cluster.contestant.name);
    let Some(activated_ms) = cluster.activated_ms() else { return svg + &text(LEFT, top + 24, "", "failed") };
    let ends = [Event::Lost, Event::Committed, Event::Active(cluster.survivors().count())];
    let first_of_any = |event| cluster.survivors().filter_map(|node| node.first(event)).min();
    for (bar, node) in (0..).zip(cluster.survivors()) {
        let mut end_ms = activated_ms;
        // Earlier phases are painted over later ones. A node that learns of the loss from a peer may not log it.
        for (event, (_, colour)) in ends.into_iter().zip(PHASES).rev() {
            if let Some(at_ms) = node.first(event).or_else(|| first_of_any(event)) {
                end_ms = (at_ms - cluster.began_ms).clamp(0, end_ms);
            }
            svg += &rectangle(LEFT, top + bar * 10, x(end_ms) - LEFT, 8, colour);
        }
    }
    svg + &text(x(activated_ms) + 8, top + 24, "font-weight='bold'", &format!("{activated_ms} ms"))
}

fn rectangle(x: i64, y: i64, width: i64, height: i64, colour: &str) -> String {
    format!("<rect x='{x}' y='{y}' width='{width}' height='{height}' fill='{colour}'/>\n")
}

fn text(x: i64, y: i64, style: &str, label: &str) -> String {
    format!("<text x='{x}' y='{y}' {style}>{label}</text>\n")
}
