// What happens now: changes, hot paths, slow requests.

import { html, useState } from '../vendor/preact.js';
import { get, usePoll } from '../api.js';
import { clock, compact, duration } from '../format.js';
import { Asked, Badge, Bar, Card, Filter, Heading, Legend, Path, Session, Table } from '../parts.js';

const TONES = { create: 'good', set: 'calm', delete: 'bad' };
const time = ['Time', it => html`<span class="soft">${clock(it.time)}</span>`];
const path = ['Path', it => (it.path ? html`<${Path} path=${it.path} />` : '–'), 'wrap wide'];

const CHANGES = [
  time,
  ['Change', it => html`<${Badge} tone=${TONES[it.operation]}>${it.operation}<//>`],
  path,
  ['Zxid', it => html`<span class="mono soft">${it.zxid}</span>`, 'number'],
];

const hotColumns = ([top]) => [
  path,
  ['Reads/s', it => compact(it.reads), 'number'],
  ['Writes/s', it => compact(it.writes), 'number'],
  ['Share', it => html`<${Bar} parts=${[it.reads, it.writes]} of=${top.reads + top.writes} />`],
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
    <${Heading} title="Activity" lead="Changes in the ensemble, and the requests of this member's clients.">
      <${Filter} label="Filter by path" value=${filter} onText=${text => (setFilter(text), setPaused(false))} />
      <button aria-keyshortcuts="p" onClick=${() => setPaused(!isPaused)}>${isPaused ? 'Go on' : 'Pause'}</button>
    <//>
    <${Asked} for=${activity}>${it => html`
      <div class="grid live">
        <${Card} title="Changes" aside=${`${compact(it.changes_per_second)} a second${it.is_sample ? ', of which this is a sample' : ''}`}>
          <${Table} label="Changes" columns=${CHANGES} rows=${it.changes} empty="No change since this page was opened." />
        <//>
        <${Card} title="Hot paths" aside=${html`<${Legend} names=${['reads', 'writes']} />`}>
          <${Table} label="Hot paths" columns=${hotColumns(it.hot)} rows=${it.hot} keyOf=${row => row.path} empty="No request in the last ten seconds." />
        <//>
      </div>
      <${Card} title="Slow requests" aside=${it.slow[0] && html`<${Legend} names=${Object.keys(it.slow[0].stages_ms)} />`}>
        <${Table} label="Slow requests" columns=${SLOW} rows=${it.slow} empty="No request was slow." />
      <//>`}
    <//>`;
}
