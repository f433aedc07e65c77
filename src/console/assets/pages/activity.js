// What happens now: changes, hot paths, slow requests.

import { html, useState } from '../vendor/preact.js';
import { get, usePoll } from '../api.js';
import { bytes, clock, compact, duration, historyUrl, zone } from '../format.js';
import { Asked, Bar, Card, Filter, Heading, Legend, Missing, Path, Session, Table } from '../parts.js';
import { Operation, Who, useChanges } from '../past/changes.js';

const SHOWN = 50;
const time = [`Time, ${zone()}`, it => html`<span class="soft">${clock(it.time)}</span>`];
const path = ['Path', it => (it.path ? html`<${Path} path=${it.path} />${it.is_family && html`<small>children, summed</small>`}` : '–'), 'wrap wide bare'];

const CHANGES = [
  time,
  ['Change', it => html`<${Operation} op=${it.op ?? it.operation} />`, 'bare'],
  ['Path', it => html`<${Path} path=${it.path} href=${historyUrl(it.path)} />`, 'wrap bare line'],
  ['Who', it => html`<${Who} change=${it} />`, 'wrap bare who'],
];

/** The history knows who it was, and what came before this page. Samples stand in without it, and reach further back under a filter. */
function Changes({ activity, filter, isPaused }) {
  const history = useChanges({ path: '/', subtree: true, limit: SHOWN }, isPaused ? 0 : 2000);
  const known = history.error ? [] : history.data?.changes ?? [];
  const older = activity.changes.filter(it => known.length === 0 || BigInt(it.zxid) < BigInt(known.at(-1).zxid));
  const rows = [...known.filter(it => it.path.includes(filter)), ...older].slice(0, SHOWN);
  return html`
    <${Card} title="Changes" aside=${`${compact(activity.changes_per_second)} a second${activity.is_sample ? ', of which these are a few' : ''}`}>
      <${Table} label="Changes" columns=${CHANGES} rows=${rows} empty="No change is known." />
    <//>`;
}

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
          <${Table} label="Hot paths" columns=${hotColumns(it.hot)} rows=${it.hot} keyOf=${row => row.path + row.is_family} empty="No request in the last ten seconds." />
        <//>
      </div>
      <${Card} title="Slow requests" aside=${it.slow[0] && html`<${Legend} names=${Object.keys(it.slow[0].stages_ms)} />`}>
        <${Table} label="Slow requests" columns=${SLOW} rows=${it.slow} empty="No request was slow." />
      <//>`}
    <//>`;
}
