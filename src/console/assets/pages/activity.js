// What happens now: changes, hot paths, slow requests.

import { html, useState } from '../vendor/preact.js';
import { get, usePoll } from '../api.js';
import { bytes, clock, compact, duration, historyUrl, zone } from '../format.js';
import { Asked, Bar, Card, Filter, Heading, Legend, Missing, Path, Session, Table } from '../parts.js';
import { Operation, Who, useChanges } from '../past/changes.js';

const SHOWN = 50;
/** How many of the newest changes a filter searches. */
const SEARCHED = 2000;
const time = [`Time, ${zone()}`, it => html`<span class="soft">${clock(it.time)}</span>`];
const path = ['Path', it => (it.path ? html`<${Path} path=${it.path} />${it.is_family && html`<small>children, summed</small>`}` : '–'), 'wrap wide bare'];

const CHANGES = [
  time,
  ['Change', it => html`<${Operation} op=${it.op ?? it.operation} />`, 'bare'],
  ['Path', it => html`<${Path} path=${it.path} href=${historyUrl(it.path)} />`, 'wrap bare line'],
  ['Who', it => html`<${Who} change=${it} />`, 'wrap bare who'],
];

/** The newest changes at or below the znode that the filter names. The history has an index for that, so they may be of any age. */
const useChangesBelow = (filter, every) => {
  const path = filter.replace(/(.)\/$/, '$1');
  return usePoll(() => (/^(\/[^/]+)+$/.test(path) ? get('history', { path, subtree: true, limit: SHOWN }) : null), path, every);
};

/** The history knows who it was, and what came before this page. Samples stand in without it, and reach further back under a filter. */
function Changes({ activity, filter, isPaused }) {
  const history = useChanges({ path: '/', subtree: true, limit: filter ? SEARCHED : SHOWN }, isPaused ? 0 : 2000);
  const below = useChangesBelow(filter, isPaused ? 0 : 10000);
  const known = history.error ? [] : history.data?.changes ?? [];
  const isOlderThan = list => it => list.length === 0 || BigInt(it.zxid) < BigInt(list.at(-1).zxid);
  const matches = it => it.path.includes(filter);
  const indexed = (below.data?.changes ?? []).filter(matches).filter(isOlderThan(known));
  const sampled = activity.changes.filter(isOlderThan(known)).filter(it => !indexed.some(one => one.zxid === it.zxid));
  const older = [...indexed, ...sampled].sort((one, other) => Number(BigInt(other.zxid) - BigInt(one.zxid)));
  const rows = [...known.filter(matches), ...older].slice(0, SHOWN);
  const oldest = history.data?.has_more && known.at(-1);
  const reach = known.length === 0 && (history.error || !history.data) ? ' since this page was opened' : oldest ? ` since ${clock(oldest.time)}` : '';
  const rate = activity.sampled_seconds > 0 && `${compact(activity.changes_per_second)} a second${activity.is_sample ? ', of which these are a few' : ''}`;
  return html`
    <${Card} title="Changes" aside=${rate}>
      <${Table} label="Changes" columns=${CHANGES} rows=${rows} empty="No ${filter && 'matching '}change${reach} is known." />
      ${filter && oldest && html`<p class="foot">Changes before ${clock(oldest.time)} are found only by a full /path.</p>`}
    <//>`;
}

const noRequest = ({ sampled_seconds: seconds }, filter) =>
  (seconds < 1 ? 'Sampling has just begun.' : `No ${filter && 'matching '}request was sampled in the last ${Math.round(seconds)} s.`);

const hotColumns = rows => [
  path,
  ['Reads/s', it => compact(it.reads), 'number'],
  ['Writes/s', it => compact(it.writes), 'number'],
  ['Bytes/s', it => bytes(it.bytes), 'number'],
  ['Share', it => html`<${Bar} parts=${[it.reads, it.writes]} of=${Math.max(...rows.map(row => row.reads + row.writes))} />`, 'minor'],
];

function Stages({ it }) {
  const stages = Object.entries(it.stages_ms);
  const [name, ms] = stages.reduce((longest, stage) => (stage[1] > longest[1] ? stage : longest));
  return html`
    <details class="stages">
      <summary><${Bar} parts=${Object.values(it.stages_ms)} of=${it.total_ms} /> ${name} ${duration(ms)}</summary>
      <p class="soft">${stages.map(stage => `${stage[0]} ${duration(stage[1])}`).join(', ')}</p>
    </details>`;
}

const SLOW = [
  time,
  ['Request', it => it.op],
  path,
  ['Client', it => it.address],
  ['Session', it => html`<${Session} id=${it.session} />`],
  ['Took', it => html`<strong>${duration(it.total_ms)}</strong>`, 'number'],
  ['Longest stage', it => html`<${Stages} it=${it} />`],
];

export default function Activity() {
  const [filter, setFilter] = useState('');
  const [isPaused, setPaused] = useState(false);
  const activity = usePoll(last => (isPaused ? last : get('activity', { filter })), filter, isPaused ? 0 : 1000);
  return html`
    <${Heading} title="Activity" lead="Changes and hot paths of the whole ensemble, and this member's slow requests.">
      <${Filter} label="Filter by path" value=${filter} onText=${text => (setFilter(text), setPaused(false))} />
      <button aria-keyshortcuts="p" onClick=${() => setPaused(!isPaused)}>${isPaused ? 'Go on' : 'Pause'}</button>
    <//>
    <${Asked} for=${activity}>${it => html`
      <${Missing} members=${it.missing} />
      <div class="grid live">
        <${Changes} activity=${it} filter=${filter} isPaused=${isPaused} />
        <${Card} title="Hot paths" aside=${html`<${Legend} names=${['reads', 'writes']} />`}>
          <${Table} label="Hot paths" columns=${hotColumns(it.hot)} rows=${it.hot} keyOf=${row => row.path + row.is_family} empty=${noRequest(it, filter)} />
        <//>
      </div>
      <${Card} title="Slow requests" aside=${it.slow[0] && html`<${Legend} names=${Object.keys(it.slow[0].stages_ms)} />`}>
        <${Table} label="Slow requests" columns=${SLOW} rows=${it.slow} empty="No request was slow." />
      <//>`}
    <//>`;
}
