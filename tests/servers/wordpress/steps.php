<?php
// Uses WordPress through its own functions. Arguments: its folder, the database's URL, and a step.

declare(strict_types=1);

[, $folder, $url, $step] = $argv;
$database = parse_url($url);
define('ABSPATH', $folder);
define('DB_HOST', "{$database['host']}:{$database['port']}");
define('DB_NAME', ltrim($database['path'], '/'));
define('DB_USER', $database['user']);
define('DB_PASSWORD', $database['pass']);
define('DB_CHARSET', 'utf8mb4');
define('WP_SITEURL', 'http://blog.invalid');
define('WP_INSTALLING', in_array($step, ['install', 'upgrade'], true));
define('DISABLE_WP_CRON', true);
define('WP_HTTP_BLOCK_EXTERNAL', true);
$table_prefix = 'wp_';
$_SERVER['HTTP_HOST'] = 'blog.invalid';

// WordPress must send neither HTTP requests nor mail.
require ABSPATH . 'wp-includes/plugin.php';
add_filter('pre_http_request', fn() => new WP_Error('offline'));
add_filter('pre_wp_mail', fn() => true);
require ABSPATH . 'wp-settings.php';
require ABSPATH . 'wp-admin/includes/upgrade.php';

// A protected property is serialized with NUL characters.
class Cart
{
    protected array $items = ['rope', 'windlass'];
}

function create_plugin_table(string ...$columns): void
{
    $lines = ['id bigint unsigned NOT NULL AUTO_INCREMENT', ...$columns, 'PRIMARY KEY  (id)'];
    dbDelta("CREATE TABLE wp_orders (\n" . implode(",\n", $lines) . "\n)");
}

function install_blog(): void
{
    wp_install('Blog', 'admin', 'admin@blog.invalid', false, '', 'secret');
    create_plugin_table('item varchar(20) NOT NULL');
}

function write_posts(wpdb $wpdb): void
{
    $author = wp_create_user(uniqid('author'), 'secret');
    foreach (range(1, 12) as $number) {
        $post = wp_insert_post([
            'post_title' => "Café $number 🚤",
            'post_content' => 'A narrowboat waits at the lock.',
            // A draft has zero dates.
            'post_status' => $number % 3 ? 'publish' : 'draft',
            'post_author' => $author,
            'tags_input' => ['canals', "mile $number"],
        ]);
        update_post_meta($post, 'cart', new Cart());
        wp_insert_comment(['comment_post_ID' => $post, 'comment_content' => "It's a \\ nice one"]);
        wp_update_post(['ID' => $post, 'post_excerpt' => 'Revised']);
        $wpdb->insert('wp_orders', ['item' => "ticket $number"]);
    }
    wp_delete_post($post, true);
    wp_delete_user($author, 1);
    set_transient('feed', new WP_Error('offline', 'No feed'));
}

function publish_drafts(): void
{
    $author = wp_create_user('guest', 'secret');
    $category = wp_create_category('Locks');
    foreach (get_posts(['post_status' => 'draft', 'numberposts' => 3]) as $post) {
        wp_update_post(['ID' => $post->ID, 'post_status' => 'publish', 'post_author' => $author]);
        wp_set_post_categories($post->ID, [$category]);
        wp_add_post_tags($post->ID, 'canals');
    }
}

// Writes no row of wp_posts.
function rename_author_and_tag(): void
{
    wp_update_user(['ID' => username_exists('guest'), 'display_name' => "Zoë O'Neill"]);
    wp_update_term(get_term_by('slug', 'canals', 'post_tag')->term_id, 'post_tag', ['name' => 'Waterways']);
}

function withdraw_content(): void
{
    $posts = get_posts(['author' => 1, 'fields' => 'ids']);
    wp_update_post(['ID' => $posts[0], 'post_status' => 'private']);
    wp_trash_post($posts[1]);
    wp_delete_object_term_relationships($posts[2], ['category', 'post_tag']);
    wp_delete_term(get_term_by('slug', 'canals', 'post_tag')->term_id, 'post_tag');
    wp_delete_category(get_cat_ID('Locks'));
    wp_delete_user(username_exists('guest'));
}

function upgrade_blog(): void
{
    create_plugin_table(
        'item varchar(200) NOT NULL',
        "paid datetime NOT NULL DEFAULT '0000-00-00 00:00:00'",
        'is_gift tinyint(1) NOT NULL DEFAULT 1',
        'KEY paid (paid)',
    );
    // Repeats all upgrades since WordPress 4.1.
    update_option('db_version', 30133);
    wp_upgrade();
}

match ($step) {
    'install' => install_blog(),
    'write' => write_posts($wpdb),
    'publish' => publish_drafts(),
    'rename' => rename_author_and_tag(),
    'withdraw' => withdraw_content(),
    'upgrade' => upgrade_blog(),
};
