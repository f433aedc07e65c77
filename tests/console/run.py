#!/usr/bin/env python3
"""The console in a real browser, on three real members with clients of kazoo and Curator.

    tests/console/run.py [WORD ...]      the stories whose names have one of the words; without any, all
    tests/console/run.py --minutes 60    browses so long, and compares watches, sessions and zxids of before and after
"""

import argparse
import contextlib
import sys
import time
import traceback

from stage import SUPER, Browser, ensemble, servers
import changing
import investigating
import logins
import looking
import outages
import reading
import trusting
from shop import Shop

STORIES = [
    looking.looking_leaves_no_watch_session_or_zxid,
    looking.locks_of_curator_and_kazoo_have_their_holders,
    looking.session_ids_and_numbers_above_2_to_the_53_are_right,
    looking.values_are_shown_as_what_they_are,
    looking.encoded_names_and_xml_are_readable_and_a_phone_shows_the_children_first,
    looking.a_hostile_name_stays_text_in_every_place,
    looking.three_hundred_thousand_children,
    looking.axe_finds_nothing_and_360_pixels_are_enough,
    changing.two_browsers_edit_one_znode_at_once,
    changing.a_save_keeps_bytes_and_spares_a_new_znode_of_the_same_name,
    changing.a_delete_says_first_whom_it_hits,
    changing.everything_by_keyboard,
    changing.acls_judge_all_that_is_shown_and_changed,
    changing.the_login_form_takes_no_password_over_plain_http_from_another_host,
    changing.a_foreign_page_can_change_nothing,
    changing.settings_say_who_may_do_what,
    changing.a_user_of_the_login_file_sees_all_members_and_writes,
    changing.members_that_speak_only_tls_ask_each_other_and_demand_certificates,
    investigating.somebody_deleted_a_znode,
    investigating.the_accident_is_picked_from_a_list,
    investigating.a_phone_shows_the_name_health_and_the_buttons_of_a_long_undo,
    investigating.the_past_keeps_to_acls_and_stays_text,
    investigating.the_super_user_frees_a_stuck_lock,
    investigating.the_busy_come_first_and_all_members_are_measured,
    investigating.a_subtree_is_outlined_reversed_and_exported,
    investigating.the_timeline_has_what_happened_while_nobody_looked,
    investigating.an_administrator_sees_who_was_refused,
    outages.two_followers_die_under_an_open_console_of_the_leader,
    outages.two_leaders_die_in_turn,
    outages.a_leader_and_a_follower_freeze,
    outages.an_outage_that_nobody_watched_outlives_the_restart_of_its_witness,
    outages.a_console_that_opens_late_has_the_true_times_and_says_what_it_cannot_know,
    trusting.semaphores_have_their_holders_and_waiters,
    trusting.gzip_values_are_searched_and_compared_and_a_search_has_an_address,
    trusting.every_member_shows_a_broken_file_and_that_member_must_not_stop,
    trusting.a_deletion_names_its_znodes_and_promises_no_undo,
    trusting.continuing_refusals_are_a_warning_and_the_console_causes_none,
    trusting.status_does_not_warn_of_its_own_refused_read,
    trusting.activity_finds_an_older_change_and_a_long_transaction_is_drawn_in_parts,
    trusting.no_draft_is_lost_without_a_question,
    trusting.an_acl_locks_nobody_out_without_a_warning,
    reading.every_link_of_the_manual_leads_to_its_section,
    logins.each_kind_of_login_works_over_tls_and_a_session_ends_on_another_member,
    # These change the ensemble.
    looking.a_killed_leader_appears_in_the_timeline,
    looking.take_over_is_offered_while_apache_is_a_member,
    looking.a_member_without_a_quorum_says_so_and_writes_nothing,
]


def browsing(minutes):
    def long_browsing_leaves_no_watch_session_or_zxid(shop, browser):
        shop.cluster.settle()
        before, end = looking.traces(shop.cluster), time.monotonic() + 60 * minutes
        page = browser.open(shop.cluster[1], "ensemble")
        while (left := end - time.monotonic()) > 0:
            print(f"browsing, {left / 60:.1f} minutes left", flush=True)
            looking.browse(page, dwell_ms=3000)
        assert looking.traces(shop.cluster) == before
    return long_browsing_leaves_no_watch_session_or_zxid


def passes(story, shop, browser):
    began, name = time.monotonic(), story.__name__.replace("_", " ")
    try:
        story(shop, browser)
        assert not browser.faults
        print(f"ok      {name} ({time.monotonic() - began:.1f} s)", flush=True)
        return True
    except Exception:
        print(f"FAILED  {name}\n{traceback.format_exc(3)[:3000]}", *browser.faults, *browser.unanswered[-10:], sep="\n", flush=True)
        return False
    finally:
        browser.close_pages()
        browser.faults.clear()
        browser.unanswered.clear()


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("words", nargs="*", default=[""])
    parser.add_argument("--minutes", type=int, default=0)
    args = parser.parse_args()
    servers.limit_minutes(args.minutes + 25)
    stories = [browsing(args.minutes)] if args.minutes else [it for it in STORIES if any(word in it.__name__ for word in args.words)]
    with ensemble(f"{SUPER}ringkeeper.slowRequestMs=0\n") as cluster, contextlib.closing(Shop(cluster)) as shop, Browser() as browser:
        passed = sum(passes(story, shop, browser) for story in stories)
    print(f"console: {passed} passed, {len(stories) - passed} failed")
    sys.exit(not 0 < passed == len(stories))


main()
