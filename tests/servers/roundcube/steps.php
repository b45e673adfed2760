<?php
// Uses Roundcube through its own classes. Arguments: its folder, the database's URL, and a step.

declare(strict_types=1);

[, $folder, $url, $step] = $argv;
define('INSTALL_PATH', $folder);
define('DATABASE_URL', $url);
require INSTALL_PATH . 'program/include/clisetup.php';

function check(mixed $result): mixed
{
    return $result ?: throw new RuntimeException('Roundcube reports an error');
}

// The package has only the latest schema, so this reverts the migrations since Roundcube 1.3.
function install_old_schema(rcube_db $db): void
{
    $schema = strtr(file_get_contents(INSTALL_PATH . 'SQL/mysql.initial.sql'), [
        'ROW_FORMAT=DYNAMIC' => '',
        'utf8mb4 COLLATE utf8mb4_unicode_ci' => 'utf8 COLLATE utf8_general_ci',
        '`language` varchar(16)' => '`language` varchar(5)',
    ]);
    check($db->exec_script(preg_replace('/(`cache_key` \S+) BINARY/', '$1 CHARACTER SET ascii', $schema)));
    check($db->query('DROP TABLE filestore, collected_addresses, responses'));
    check($db->query("UPDATE `system` SET value = '2016112200' WHERE name = 'roundcube-version'"));
}

function create_user(rcube_db $db): void
{
    $user = check(rcube_user::create(uniqid('user'), 'mail.invalid'));
    $book = new rcube_contacts($db, $user->ID);
    $group = check($book->create_group('Crew'));
    foreach (range(1, 20) as $number) {
        $contact = check($book->insert(['name' => "Zoë $number", 'email' => ["zoe$number@mail.invalid"]]));
        check($book->add_to_group($group['id'], [$contact]));
    }
    check($user->insert_search(['type' => rcube_user::SEARCH_ADDRESSBOOK, 'name' => 'Zoë', 'data' => ['zoe']]));
    $cache = rcube_cache::factory('db', $user->ID, 'IMAP', 3600);
    $cache->set('mailboxes', ['INBOX', 'Entwürfe']);
    $cache->close();
    if (in_array('responses', $db->list_tables(), true)) {
        check($user->insert_response(['name' => 'Thanks', 'data' => 'Thank you 🙂']));
    }
}

function write_users(rcube_db $db): void
{
    foreach (range(1, 3) as $_) {
        create_user($db);
    }
    // Like bin/deluser.sh, this relies on cascades for the user's other rows.
    check($db->query('DELETE FROM users ORDER BY user_id LIMIT 1'));
}

match ($step) {
    'install' => install_old_schema($rcmail->get_dbh()),
    'write' => write_users($rcmail->get_dbh()),
    'upgrade' => check(rcmail_utils::db_update(INSTALL_PATH . 'SQL', 'roundcube', null, ['errors' => true])),
};
