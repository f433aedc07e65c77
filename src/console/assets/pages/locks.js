// Who holds each lock, who leads each election, and who waits.

import { html, useState } from '../vendor/preact.js';
import { useApi } from '../api.js';
import { age, count, date, plain, plural } from '../format.js';
import { Asked, Badge, Card, Empty, Filter, Heading, Missing, Notice, Path, Session, Table } from '../parts.js';

const VERBS = { election: 'leads', party: 'joined', semaphore: 'leases' };

/** What the contender in this place of the queue does. Names that no known library uses tell nothing about that. */
export const turnOf = (recipe, place) => (recipe.is_guess ? 'member' : place < recipe.holders ? VERBS[recipe.kind] ?? 'holds' : `waits ${place - recipe.holders + 1}`);

const isGroup = recipe => recipe.is_guess || recipe.kind === 'party';

const Contender = ({ it }) => html`
  <li class=${it.holds ? 'holder' : 'waiter'}>
    <strong>${plain(it.label) || it.host || 'Unknown host'}</strong> <span class="soft">${it.label && it.host}</span>
    <small><${Session} id=${it.session} />${it.is_reader && ', reader'}, <span title=${date(it.since)}>asked ${age(it.since)} ago</span></small>
  </li>`;

const Contenders = ({ some, total }) => html`
  <ol>${some.map(it => html`<${Contender} it=${it} />`)}</ol>
  ${total > some.length && html`<small>And ${count(total - some.length)} more</small>`}`;

const Folded = ({ title, ...list }) => (list.total === 0 ? '–' : html`<details><summary class="link">${title}</summary><${Contenders} ...${list} /></details>`);

const path = ['Path', it => html`<${Path} path=${it.path} />`, 'wrap'];

const LOCKS = [
  path,
  ['Kind', it => html`<${Badge} tone="calm">${it.library} ${it.kind}<//>`, 'bare'],
  ['Holder or leader', it => html`<${Contenders} some=${it.contenders.slice(0, it.holders)} total=${it.holders} />`, 'wrap bare line'],
  ['Waiting', it => html`<${Folded} title=${plural(it.total - it.holders, 'contender')} some=${it.contenders.slice(it.holders)} total=${it.total - it.holders} />`, 'wrap queue'],
];

const GROUPS = [
  path,
  ['Kind', it => html`<${Badge}>${it.is_guess ? 'numbered ephemerals' : `${it.library} party`}<//>`, 'wrap bare'],
  ['Members', it => html`<${Folded} title=${plural(it.total, 'member')} some=${it.contenders} total=${it.total} />`, 'wrap bare queue'],
];

const Recipes = ({ title, aside, columns, rows }) => rows.length > 0 && html`
  <${Card} title=${title} aside=${aside}><${Table} label=${title} columns=${columns} rows=${rows} keyOf=${it => it.path + it.kind} classOf=${() => 'recipe'} /><//>`;

const Cycle = ({ steps }) => html`
  <${Notice} tone="warning">
    <strong>These sessions wait for each other. That is a deadlock if, in each session, the same thread holds one lock and waits for the other.</strong>
    ${steps.map((step, at) => html`
      <p><${Session} id=${step.session} /> holds <${Path} path=${steps.at(at - 1).path} /> and waits for <${Path} path=${step.path} /></p>`)}
  <//>`;

export default function Locks() {
  const [filter, setFilter] = useState('');
  return html`
    <${Heading} title="Locks and leaders" lead="Who holds each lock, who leads, and who waits.">
      <${Filter} label="Filter by path" value=${filter} onText=${setFilter} />
    <//>
    <${Asked} for=${useApi('locks', { filter })}>${it => html`
      ${it.cycles.map(steps => html`<${Cycle} steps=${steps} />`)}
      <${Missing} members=${it.missing} />
      ${it.total === 0 && html`<div class="card"><${Empty}>No lock or election that you may read${filter && ' has such a path'}.<//></div>`}
      <${Recipes} title="Locks and elections" columns=${LOCKS} rows=${it.recipes.filter(one => !isGroup(one))} />
      <${Recipes} title="Groups" columns=${GROUPS} rows=${it.recipes.filter(isGroup)}
        aside=${it.recipes.some(one => one.is_guess) && 'If numbered ephemerals are a lock after all, the first holds it.'} />
      ${it.total > it.recipes.length && html`
        <p class="soft">These are the ${it.recipes.length} longest queues of ${plural(it.total, 'recipe')}. The filter finds the others.</p>`}`}
    <//>`;
}
