// Who holds each lock, who leads each election, and who waits.

import { html, useState } from '../vendor/preact.js';
import { useApi } from '../api.js';
import { age, count, date, plain, plural } from '../format.js';
import { Asked, Badge, Empty, Filter, Heading, Missing, Notice, Path, Session } from '../parts.js';

const VERBS = { election: 'leads', party: 'joined', semaphore: 'leases' };

const Contender = ({ it, place }) => html`
  <li class=${it.holds ? 'holder' : 'waiter'}>
    <span><${Badge} tone=${it.holds && place !== VERBS.party ? 'gold' : ''}>${place}<//></span>
    <div>
      <strong>${it.host ?? 'Unknown host'}</strong> <span class="soft">${plain(it.label)}</span>
      <small><${Session} id=${it.session} />${it.member && ` on member ${it.member}`}${it.is_reader && ', reader'}</small>
    </div>
    <span class="soft" title=${date(it.since)}>asked ${age(it.since)} ago</span>
  </li>`;

function Recipe({ it }) {
  const holders = it.contenders.filter(one => one.holds).length;
  const more = it.total - it.contenders.length;
  return html`
    <section class="card recipe">
      <div class="card-head"><h2><${Path} path=${it.path} /></h2><${Badge} tone="calm">${it.library} ${it.kind}<//></div>
      <ol>${it.contenders.map((one, at) => html`
        <${Contender} it=${one} place=${one.holds ? VERBS[it.kind] ?? 'holds' : `waits ${at - holders + 1}`} />`)}
      </ol>
      ${more > 0 && html`<p class="foot">And ${count(more)} more</p>`}
    </section>`;
}

const Cycle = ({ steps }) => html`
  <${Notice} tone="warning">
    <strong>These sessions wait for each other. That is a deadlock if, in each session, the same thread holds one lock and waits for the other.</strong>
    ${steps.map((step, at) => html`
      <p><${Session} id=${step.session} /> holds <${Path} path=${steps.at(at - 1).path} /> and waits for <${Path} path=${step.path} /></p>`)}
  <//>`;

export default function Locks() {
  const [filter, setFilter] = useState('');
  return html`
    <${Heading} title="Locks and leaders" lead="Recipes of Curator, kazoo and others, recognised by their ephemeral znodes.">
      <${Filter} label="Filter by path" value=${filter} onText=${setFilter} />
    <//>
    <${Asked} for=${useApi('locks', { filter })}>${it => html`
      ${it.cycles.map(steps => html`<${Cycle} steps=${steps} />`)}
      <${Missing} members=${it.missing} />
      ${it.total === 0 && html`<div class="card"><${Empty}>No lock or election that you may read${filter && ' has such a path'}.<//></div>`}
      <div class="grid">${it.recipes.map(recipe => html`<${Recipe} key=${recipe.path + recipe.kind} it=${recipe} />`)}</div>
      ${it.total > it.recipes.length && html`
        <p class="soft">These are the ${it.recipes.length} longest queues of ${plural(it.total, 'recipe')}. The filter finds the others.</p>`}`}
    <//>`;
}
