// The last hour of all members, or of one. Only new points are fetched.

import { html, useLayoutEffect, useMemo, useRef, useState } from '../vendor/preact.js';
import uPlot from '../vendor/uplot.js';
import { get, usePoll } from '../api.js';
import { bytes, clock, compact, count, fine, latency, plain, zone } from '../format.js';
import { Asked, Card, Choice, Heading, Legend, Manual, Notice } from '../parts.js';

const SPANS = { '5 min': 3e5, '15 min': 9e5, '1 hour': 36e5 };
const HEIGHT = 156;
const COLOURS = 6;
/** A member takes a point at least every ten seconds. A longer silence is drawn as a gap. */
const GAP_MS = 25000;
const ALL = 'All members';

/** One number, with a line for each member. */
const COMPARED = [
  ['Reads a second', compact, 'reads'],
  ['Writes a second', compact, 'writes'],
  ['Waiting requests', count, 'outstanding'],
  ['Reads, 99th percentile', fine, 'read_p99_ms'],
  ['Writes, 99th percentile', fine, 'write_p99_ms'],
  ['Disk sync, 99th percentile', latency, 'sync_p99_ms'],
  ['Connections', count, 'connections'],
  ['Watches', count, 'watches'],
  ['Memory of the process', bytes, 'resident_bytes'],
];

/** Several numbers of one member. */
const DETAILS = [
  ['Requests a second', compact, { reads: 'reads', writes: 'writes' }],
  ['Latency of reads', fine, { read_ms: 'mean', read_p99_ms: '99th percentile' }],
  ['Latency of writes', fine, { write_ms: 'mean', write_p99_ms: '99th percentile' }],
  ['Disk sync', latency, { sync_ms: 'mean', sync_p99_ms: '99th percentile' }],
  ['Bytes a second', bytes, { sent: 'sent', received: 'received' }],
  ['Clients', count, { connections: 'connections', sessions: 'sessions', outstanding: 'waiting' }],
  ['Znodes', count, { znodes: 'all', ephemerals: 'ephemeral' }],
  ['Watches', count, { watches: 'watches' }],
  ['Memory', bytes, { resident_bytes: 'process', data_bytes: 'data', client_bytes: 'clients' }],
];

/** In the order of a point's `stages_ms`. */
const STAGES = ['queue', 'judge', 'disk', 'quorum', 'apply', 'send'];

/** The stages are stacked: each line is drawn at the sum up to its stage, which is its `top`. */
function stagesOf(title, points, isSilent) {
  const sums = points.map(({ at, stages_ms: stages }) => ({
    at,
    ...Object.fromEntries((stages ?? []).flatMap((ms, n) => [[STAGES[n], ms], [n, stages.slice(0, n + 1).reduce((sum, it) => sum + it)]])),
  }));
  return { title, format: fine, lines: STAGES.map((key, top) => ({ key, top, name: key, points: sums, isSilent })) };
}

/** Times and values of a line. A null breaks it. */
function tableOf({ points, key: own, top }) {
  const key = top ?? own;
  const pairs = points.flatMap((it, at) => [
    ...(at > 0 && it.at - points[at - 1].at > GAP_MS ? [[it.at - 1, null]] : []),
    ...(it[key] == null ? [] : [[it.at, it[key]]]),
  ]);
  return [pairs.map(it => it[0]), pairs.map(it => it[1])];
}

function drawMarks(plot, times, colour) {
  const { ctx, bbox } = plot;
  ctx.save();
  Object.assign(ctx, { strokeStyle: colour, lineWidth: devicePixelRatio }).setLineDash([4, 4]);
  ctx.beginPath();
  for (const at of times.filter(it => it >= plot.scales.x.min && it <= plot.scales.x.max)) {
    ctx.moveTo(plot.valToPos(at, 'x', true), bbox.top);
    ctx.lineTo(plot.valToPos(at, 'x', true), bbox.top + bbox.height);
  }
  ctx.stroke();
  ctx.restore();
}

function options(box, format, lines, shown, onCursor) {
  const colour = (name, alpha = '') => () => getComputedStyle(box).getPropertyValue(name) + alpha;
  const axis = { stroke: colour('--soft'), font: `11px ${getComputedStyle(box).fontFamily}`, ticks: { show: false } };
  const isStacked = lines[0]?.top != null;
  const fill = at => colour(`--series-${at % COLOURS}`, isStacked ? '99' : '12');
  const times = (_plot, ticks, _axis, _space, step) => ticks.map(at => clock(at).slice(0, step < 6e4 ? 8 : 5));
  return {
    width: box.clientWidth,
    height: HEIGHT,
    ms: 1,
    padding: [10, 24, 0, 0],
    legend: { show: false },
    cursor: { y: false, sync: { key: 'all' }, drag: { x: false } },
    hooks: { setCursor: [plot => onCursor(plot.data[0][plot.cursor.idx])], draw: [plot => drawMarks(plot, shown.current.marks, colour('--ink')())] },
    scales: { x: { range: () => shown.current.range }, y: { range: (_plot, _least, most) => [0, Math.max(format === count ? 4 : format === fine ? 0.01 : 1, most * 1.15)] } },
    axes: [
      { ...axis, size: 28, space: 80, grid: { show: false }, values: times },
      { ...axis, size: 62, space: 28, grid: { stroke: colour('--line'), width: 1 }, values: (_plot, ticks) => ticks.map(it => (it === 0 ? 0 : (format === count ? compact : format)(it))) },
    ],
    series: [{}, ...lines.map((_, at) => ({ stroke: colour(`--series-${at % COLOURS}`), fill: fill(at), width: isStacked ? 0.5 : 1.5, points: { show: false } }))],
    bands: isStacked ? lines.slice(1).map((_, at) => ({ series: [at + 2, at + 1] })) : [],
  };
}

function Chart({ title, format, lines, range, marks }) {
  const [box, plot, shown] = [useRef(), useRef(), useRef()];
  shown.current = { range, marks };
  const [cursor, setCursor] = useState();
  useLayoutEffect(() => {
    const it = (plot.current = new uPlot(options(box.current, format, lines, shown, setCursor), [[], ...lines.map(() => [])], box.current));
    const sizes = new ResizeObserver(([entry]) => it.setSize({ width: entry.contentRect.width, height: HEIGHT }));
    const redraw = () => it.redraw();
    sizes.observe(box.current);
    addEventListener('theme', redraw);
    return () => {
      removeEventListener('theme', redraw);
      sizes.disconnect();
      it.destroy();
    };
  }, []);
  useLayoutEffect(() => plot.current.setData(uPlot.join(lines.map(tableOf))), [lines]);
  const time = cursor ?? range[1];
  // The last numbers of a member that has stopped answering are not its present ones.
  const value = ({ points, key, isSilent }) => format(isSilent && (cursor == null || time > points.at(-1)?.at) ? null : points.findLast(it => it.at <= time && it.at > time - GAP_MS && it[key] != null)?.[key]);
  const most = ({ name, points, key }) => `${name} at most ${format(Math.max(0, ...points.map(it => it[key] ?? 0)))}`;
  return html`
    <${Card} title=${title} aside=${cursor && clock(cursor)}>
      <${Legend} names=${lines.map(line => html`<strong>${value(line)}</strong>${line.name}`)} />
      <div class="plot" ref=${box} role="img" aria-label="${title}: ${lines.map(most).join(', ')}" />
    <//>`;
}

/** The first is this member. A member that does not answer keeps the points that it has told. */
async function extend(known = []) {
  const newest = known.filter(it => !it.why && it.points.length > 0).map(it => it.points.at(-1).at);
  const { points, others } = await get('metrics', { after: newest.length > 0 ? Math.min(...newest) : 0, all: true });
  return [{ points }, ...others].map(told => {
    const old = known.find(it => it.member === told.member)?.points ?? [];
    const all = [...old, ...told.points.filter(it => it.at > (old.at(-1)?.at ?? 0))];
    return { ...told, points: all.filter(it => it.at >= all.at(-1).at - SPANS['1 hour']) };
  });
}

function Charts({ members, which, span, marks }) {
  const [range, charts] = useMemo(() => {
    const chosen = members.filter(it => it.name === which);
    const ends = (chosen.length > 0 ? chosen : members).flatMap(it => (it.points.length > 0 ? [it.points[0].at, it.points.at(-1).at] : []));
    const end = ends.length > 0 ? Math.max(...ends) : Date.now();
    const recent = it => it.points.filter(point => point.at >= end - span);
    const detail = ([title, format, names]) => ({ title, format, lines: Object.entries(names).map(([key, name]) => ({ key, name, points: recent(chosen[0]), isSilent: !!chosen[0].why })) });
    const compared = ([title, format, key]) => ({ title, format, lines: members.map(it => ({ key, name: `on ${it.member}`, points: recent(it), isSilent: !!it.why })) });
    return [
      [Math.max(end - span, Math.min(end - 10000, ...ends)), end],
      chosen.length > 0
        ? [
          ...DETAILS.slice(0, 3).map(detail),
          stagesOf('Stages of a write, mean', recent(chosen[0]), !!chosen[0].why),
          ...DETAILS.slice(3).map(detail),
        ]
        : [
          ...COMPARED.slice(0, 6).map(compared),
          ...members.map(it => stagesOf(`Stages of a write on ${it.member}, mean`, recent(it), !!it.why)),
          ...COMPARED.slice(6).map(compared),
        ],
    ];
  }, [members, which, span]);
  return html`<div class="grid charts">${charts.map(it => html`<${Chart} key="${it.title} ${it.lines.length}" ...${it} range=${range} marks=${marks} />`)}</div>`;
}

export default function Metrics({ me, ensemble }) {
  const [span, setSpan] = useState('1 hour');
  const [which, setWhich] = useState(ALL);
  const poll = usePoll(extend, '', 1500);
  const members = useMemo(() => {
    const named = (poll.data ?? []).map(it => ({ ...it, member: it.member ?? me.member, name: `Member ${it.member ?? me.member}` }));
    return named.sort((one, other) => one.member - other.member);
  }, [poll.data, me.member]);
  const marks = ensemble.data?.elections.map(it => it.began) ?? [];
  return html`
    <link rel="stylesheet" href="assets/vendor/uplot.css" />
    <${Heading} title="Metrics" lead="The last hour, in ${zone()}.${marks.length > 0 ? ' A dashed line is an election.' : ''}">
      ${members.length > 1 && html`<${Choice} label="Members" options=${[ALL, ...members.map(it => it.name)]} value=${which} onChoose=${setWhich} />`}
      <${Choice} label="Span" options=${Object.keys(SPANS)} value=${span} onChoose=${setSpan} />
    <//>
    ${members.some(it => it.why) && html`
      <${Notice} tone="warning">${members.filter(it => it.why).map(it => html`<p>Member ${it.member} does not tell its numbers: ${plain(it.why)}</p>`)}<//>`}
    <${Asked} for=${poll}>${() => html`<${Charts} members=${members} which=${members.length > 1 ? which : members[0].name} span=${SPANS[span]} marks=${marks} />`}<//>
    <p class="soft">Latencies are measured inside the server, without the network to the client. <${Manual} topic="slow/the-stages">What the stages of a write mean<//></p>`;
}
