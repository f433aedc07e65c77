// The last hour of this member. Only new points are fetched.

import { html, useLayoutEffect, useRef, useState } from '../vendor/preact.js';
import uPlot from '../vendor/uplot.js';
import { get, usePoll } from '../api.js';
import { bytes, clock, compact, count, duration } from '../format.js';
import { Asked, Card, Choice, Heading, Legend } from '../parts.js';

const SPANS = { '5 min': 3e5, '15 min': 9e5, '1 hour': 36e5 };
const HEIGHT = 156;

const CHARTS = [
  ['Requests a second', compact, { reads: 'reads', writes: 'writes' }],
  ['Mean latency', duration, { read_ms: 'reads', write_ms: 'writes' }],
  ['Disk sync', duration, { sync_ms: 'mean' }],
  ['Bytes a second', bytes, { sent: 'sent', received: 'received' }],
  ['Clients', count, { connections: 'connections', sessions: 'sessions' }],
  ['Waiting requests', count, { outstanding: 'requests' }],
  ['Znodes', count, { znodes: 'all', ephemerals: 'ephemeral' }],
  ['Watches', count, { watches: 'watches' }],
  ['Memory', bytes, { data_bytes: 'data', client_bytes: 'clients' }],
];

function options(box, format, keys, onCursor) {
  const colour = (name, alpha = '') => () => getComputedStyle(box).getPropertyValue(name) + alpha;
  const axis = { stroke: colour('--soft'), font: `11px ${getComputedStyle(box).fontFamily}`, ticks: { show: false } };
  const times = (_plot, ticks, _axis, _space, step) => ticks.map(at => clock(at).slice(0, step < 6e4 ? 8 : 5));
  return {
    width: box.clientWidth,
    height: HEIGHT,
    ms: 1,
    padding: [10, 24, 0, 0],
    legend: { show: false },
    cursor: { y: false, sync: { key: 'all' }, drag: { x: false } },
    hooks: { setCursor: [plot => onCursor(plot.cursor.idx)] },
    scales: { y: { range: (_plot, _least, most) => [0, Math.max(format === count ? 4 : 1, most * 1.15)] } },
    axes: [
      { ...axis, size: 28, space: 80, grid: { show: false }, values: times },
      { ...axis, size: 62, space: 28, grid: { stroke: colour('--line'), width: 1 }, values: (_plot, ticks) => ticks.map(format === count ? compact : format) },
    ],
    series: [{}, ...keys.map((_, at) => ({ stroke: colour(`--series-${at}`), fill: colour(`--series-${at}`, '1a'), width: 1.5, spanGaps: true, points: { show: false } }))],
  };
}

function Chart({ title, format, series, points }) {
  const [box, plot, keys] = [useRef(), useRef(), Object.keys(series)];
  const [cursor, setCursor] = useState();
  useLayoutEffect(() => {
    const it = (plot.current = new uPlot(options(box.current, format, keys, setCursor), null, box.current));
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
  useLayoutEffect(() => plot.current.setData(['at', ...keys].map(key => points.map(it => it[key]))), [points]);
  const point = points[cursor] ?? points.at(-1) ?? {};
  const most = key => `${series[key]} at most ${format(Math.max(0, ...points.map(it => it[key])))}`;
  return html`
    <${Card} title=${title} aside=${points[cursor] && clock(point.at)}>
      <${Legend} names=${keys.map(key => html`<strong>${format(point[key])}</strong>${series[key]}`)} />
      <div class="plot" ref=${box} role="img" aria-label="${title}: ${keys.map(most).join(', ')}" />
    <//>`;
}

const last = (points, ms) => points.filter(it => it.at >= points.at(-1).at - ms);

async function extend(known = []) {
  const { points } = await get('metrics', { after: known.at(-1)?.at ?? 0 });
  return last([...known, ...points], SPANS['1 hour']);
}

export default function Metrics() {
  const [span, setSpan] = useState('1 hour');
  return html`
    <link rel="stylesheet" href="assets/vendor/uplot.css" />
    <${Heading} title="Metrics" lead="The last hour of this member, from its own memory.">
      <${Choice} label="Span" options=${Object.keys(SPANS)} value=${span} onChoose=${setSpan} />
    <//>
    <${Asked} for=${usePoll(extend, '', 1500)}>${all => {
      const points = last(all, SPANS[span]);
      return html`<div class="grid charts">${CHARTS.map(([title, format, series]) => html`<${Chart} ...${{ title, format, series, points }} />`)}</div>`;
    }}<//>`;
}
