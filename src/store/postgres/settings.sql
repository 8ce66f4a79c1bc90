-- The settings of a session that is ours alone: not where a pooler has led this to another one than the first
-- statement.
--
-- $1 the name of the session
--
-- Statements only look rows up by their key, and are planned once. A row that somebody else keeps
-- locked holds them up for no longer than this.
SELECT set_config('default_transaction_isolation', 'read committed', false),
       set_config('plan_cache_mode', 'force_generic_plan', false),
       set_config('enable_seqscan', 'off', false),
       set_config('enable_hashjoin', 'off', false),
       set_config('enable_mergejoin', 'off', false),
       -- The plan of a list is dear in its eyes, without hash joins and the like.
       set_config('jit', 'off', false),
       set_config('lock_timeout', '50ms', false),
       -- Since PostgreSQL 14.
       (SELECT set_config(name, '0', false) FROM pg_settings WHERE name = 'idle_session_timeout')
WHERE current_setting('quorumlock.session', true) = $1
